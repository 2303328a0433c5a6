//! Each mistake in a scenario is reported.

use super::*;

#[test]
fn scenario_errors_have_a_cause_and_a_location() {
    let table = [
        (
            "tempo = 1",
            "t.toml:3:1: unknown field `tempo`, expected one of `about`",
        ),
        (
            "nodes = 32",
            "t.toml:3:9: nodes: 32; must be a whole number between 1 and 31",
        ),
        ("excuses = 0", "excuses: 0; must be true or false"),
        (
            "work = 3",
            "t.toml:3:8: invalid type: integer `3`, expected the table [work]",
        ),
        (
            "[work]\nhold = \"fast\"",
            "t.toml:4:8: work.hold: \"fast\"; must be a duration with a unit",
        ),
        (
            "[work]\nhold = \"4M\"",
            "work.hold: \"4M\"; the unit M is ambiguous",
        ),
        (
            "[work]\nshortest_ttl = \"5ms\"",
            "work.shortest_ttl: \"5ms\"; must be at least 10ms",
        ),
        ("[work]\nhalt = \"1s\"", "t.toml:4:1: unknown field `halt`"),
        (
            "[fault]\nnemesis = \"kill\"",
            "t.toml:3:1: invalid type: map, expected tables in double brackets, as in [[fault]]",
        ),
        (
            "[[fault]]\nnemesis = \"kill\"",
            "t.toml:3:1: the nemesis \"kill\" needs for",
        ),
        (
            "[[fault]]\nfor = \"1s\"",
            "t.toml:3:1: missing field `nemesis`",
        ),
        (
            "[[fault]]\nnemesis = \"flush\"\nfor = \"1s\"",
            "t.toml:5:7: for: the nemesis \"flush\" has no for",
        ),
        (
            "[[fault]]\nnemesis = \"paus\"\nfor = \"1s\"",
            "did you mean pause?",
        ),
        (
            "[[fault]]\nnemesis = \"pause\"\nfor = \"1s\"\nnodes = \"some\"",
            "must be one of minority, ",
        ),
        (
            "[[fault]]\nnemesis = \"pause\"\nfor = \"1s\"\nnodes = [1, 5]",
            "there is no node 5: the nodes are 0 to 4, or node 0, node 1, node 2, node 3, node 4",
        ),
        (
            "[[fault]]\nnemesis = \"pause\"\nfor = \"1s\"\nnodes = [\"node 7\"]",
            "there is no node \"node 7\"",
        ),
        (
            "[[fault]]\nnemesis = \"pause\"\nfor = \"1s\"\nnodes = []",
            "must list at least one node",
        ),
        (
            "[[fault]]\nnemesis = \"pause\"\nfor = \"1s\"\nnodes = 6",
            "between 1 and 5",
        ),
        (
            "nodes = 2\n[[fault]]\nnemesis = \"pause\"\nfor = \"1s\"\nnodes = \"minority\"",
            "too few to form a minority",
        ),
        (
            "[[fault]]\nnemesis = \"kill-client\"\nfor = \"1s\"\nclients = 9",
            "must be at most the number of clients, which is 8; pass `--clients 9` or more",
        ),
        (
            "[[fault]]\nnemesis = \"pause\"\nat = \"8s\"\nfor = \"1s\"",
            "t.toml:5:6: at: 8s; must be before",
        ),
        (
            "[[fault]]\nnemesis = \"pause\"\nfor = [\"2s\", \"1s\"]",
            "must not be longer than the second",
        ),
        (
            "[[fault]]\nnemesis = \"pause\"\nfor = 3",
            "must be a duration",
        ),
        (
            "[[fault]]\nnemesis = \"pause\"\nfor = \"1s\"\nevery = \"1ms\"",
            "must be at least 10ms",
        ),
        (
            "[[fault]]\nnemesis = \"slow\"\nfor = \"1s\"",
            "needs latency",
        ),
        (
            "[[fault]]\nnemesis = \"lossy\"\nfor = \"1s\"\npercent = 100",
            "between 1 and 90",
        ),
        (
            "[[fault]]\nnemesis = \"pause\"\nfor = \"1s\"\nppm = 3",
            "has no ppm",
        ),
        ("[[fault]]\nnemesis = \"clock-step\"\nby = \"soon\"", "soon"),
        (
            "[[fault]]\nnemesis = \"pause\"\nfor = \"1s\"\nweight = 2",
            "random.fault",
        ),
        ("[random]\nevery = \"1s\"\nfault = []", "at least one"),
        (
            "[random]\nevery = \"1s\"\n[[random.fault]]\nnemesis = \"flush\"\nat = \"1s\"",
            "at: only valid in [[fault]]",
        ),
        (
            "[[fault]]\nnemesis = \"pause\"\nfor = \"1s\"\nwhen = \"holding\"",
            "when: only valid for pause-client, kill-client and cut-client in a [[fault]]",
        ),
        (
            "[[fault]]\nnemesis = \"pause-client\"\nfor = \"1s\"\nuntil = \"taken\"",
            "until: needs when = \"holding\"",
        ),
        (
            "[[fault]]\nnemesis = \"cut-client\"\nfor = \"1s\"\nwhen = \"holding\"\nclients = 2",
            "clients: an aimed fault hits one holder",
        ),
        ("[[fault]]\nnemesis = \"command\"", "needs run"),
        (
            "[[fault]]\nnemesis = \"command\"\nrun = \"a\"\nundo = \"b\"",
            "needs for",
        ),
        (
            "[[fault]]\nnemesis = \"command\"\nrun = \"a\"\nfor = \"1s\"",
            "for: needs undo",
        ),
        (
            "[[fault]]\nnemesis = \"pause\"\nfor = \"18446744073709551615s\"",
            "for: \"18446744073709551615s\"; must be at most 100 years",
        ),
        ("instances = 64", "between 1 and 63"),
        ("[settings]\nnodes = [\"a\"]", "settings.nodes"),
        ("[settings]\nttl = \"3\"", "t.toml:4:7: settings.ttl: "),
        (
            "[settings]\nretry.first = \"1s\"\nretry.longest = 3",
            "t.toml:5:17: settings.",
        ),
        ("work = { hold = '1s', 'é' = 1 }", "t.toml:3:23: "),
        ("nodes = ", "t.toml:3:9: not TOML"),
        ("nodes =\u{a0}3", "t.toml:3:8: not TOML: a no-break space"),
        ("```", "t.toml:3:1: not TOML: a Markdown fence"),
        ("nodes = 2.5", "nodes: 2.5; must be a whole number"),
    ];
    for (text, expected) in table {
        let text = format!("about = \"x\"\nduration = \"10s\"\n{text}");
        let message = error_of(&text);
        assert!(message.contains(expected), "{text}: {message}");
    }
}

#[test]
fn a_whole_number_may_be_written_as_in_a_settings_file() {
    let read = |number: &str| {
        let fault = "[[fault]]\nnemesis = 'flush'\nnodes =";
        let text = format!(
            "about = 'x'\nduration = '10s'\nnodes = 4\nclients = N\n{fault} N\n{fault} [N]"
        );
        let scenario = Scenario::of_text(&text.replace('N', number));
        let victims = Vec::from_iter(scenario.faults.iter().map(|fault| &fault.victims));
        format!("{} {victims:?}", scenario.clients)
    };
    for number in ["'3'", "3.0", "'3.0'"] {
        assert_eq!(read(number), read("3"), "{number}");
    }
}

#[test]
fn an_error_hides_the_secrets_of_the_file() {
    for text in [
        "'redis://:Hunter2@a' = 1",
        "work = 'redis://:Hunter2@a'",
        "settings = 'redis://:Hunter2@a'",
        "fault = ['redis://:Hunter2@a']",
        "fault = [{ nemesis = 'flush', 'redis://:Hunter2@a' = 1 }]",
        "nodes = ['redis://:Hunter2@a']",
        "nodes = redis://:Hunter2@a",
    ] {
        let message = error_of(&format!("about = 'x'\nduration = '10s'\n{text}"));
        assert!(message.starts_with("t.toml:3:"), "{message}");
        assert!(!message.contains("Hunter2"), "{message}");
    }
}

fn error_of(text: &str) -> String {
    let parsed = parse_scenario("test", &Source::new("t.toml", text), &Overrides::default());
    parsed.unwrap_err().to_string()
}
