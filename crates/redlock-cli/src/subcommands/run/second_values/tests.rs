use crate::parse_command_line;

/// Returns the usage error of `redlock run`, if any. A capital letter stands for a node's URL.
fn error_of(line: &str) -> Option<String> {
    let line = format!("redlock run {line} -- true");
    let line = line.replace(['A', 'B', 'C'], "redis://:secret@host");
    let parsed = parse_command_line(line.split(' ').map(Into::into));
    parsed.err().map(|error| error.to_string())
}

#[test]
fn a_key_that_could_be_a_second_value_is_refused_and_not_repeated() {
    for (line, remedy) in [
        ("--node A B C job", "with commas"),
        ("--node=A B job", "with commas"),
        ("job --node A B C", "with commas"),
        ("--node A, B, C job", "with commas"),
        ("--node A , B job", "with commas"),
        ("--node A ,B job", "with commas"),
        (
            "--node A redis+sentinel://b/main --no-wait job",
            "with commas",
        ),
        ("--node A unix:/run/redis job", "with commas"),
        ("--set nodes=A B job", "with commas"),
        ("--node A --set next_nodes=B C job", "with commas"),
        ("--set ttl=5s key_prefix=app: job", "repeat --set"),
        ("--set ttl=5s password=secret job", "repeat --set"),
        ("--hold-at-least 1h 30m job", "1h30m"),
        ("--wait 1m 30s job", "1h30m"),
        ("--ttl 1s 500ms job", "1h30m"),
    ] {
        let error = error_of(line).unwrap_or_default();
        assert!(error.contains(remedy), "{line}: {error}");
        let changes_nodes = remedy == "with commas" && !line.contains("next_nodes");
        assert_eq!(error.contains("Move locks"), changes_nodes, "{line}");
        assert!(!error.contains("secret"), "{line}: {error}");
    }
}

#[test]
fn a_key_that_only_has_the_form_of_a_value_is_accepted() {
    for line in [
        "--node A B",
        "--node A B C",
        "--node A copy B",
        "--node A --node B C copy",
        "--node A --no-wait B copy",
        "--node A https://site/page job",
        "B copy --node A",
        "--set ttl=5s tenant=7 job",
        "--set ttl=5s B copy",
        "--wait 1s 5m",
        "--wait 1s 0 1",
        "--wait 1s job 5m",
    ] {
        assert_eq!(error_of(line), None, "{line}");
    }
}
