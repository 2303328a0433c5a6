//! Generated texts: completions, manual pages and help.

use crate::released::{LINES, WITHOUT_A_QUORUM};
use crate::support::{Ended, Scene, assert_like, shell};

fn output(arguments: &str) -> String {
    // Without a terminal COLUMNS decides the width: wide enough not to wrap anything.
    let ended = Ended::of(shell(&format!("exec redlock {arguments}")).env("COLUMNS", "1000"));
    ended.quietly(0).stdout.clone()
}

/// The subcommands in the help, which has one for each line.
fn subcommands() -> Vec<String> {
    let help = output("--help");
    let lines = help.lines().take_while(|line| !line.starts_with("Options"));
    lines
        .filter_map(|line| {
            line.strip_prefix("  ")?
                .split(' ')
                .next()
                .map(str::to_owned)
        })
        .collect()
}

/// Internal subcommands with which the tool re-executes itself.
const HIDDEN: [&str; 4] = ["chaos-client", "chaos-launcher", "run-exec", "run-guardian"];

#[test]
fn completions_cover_exactly_the_visible_subcommands() {
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let script = output(&format!("completions {shell}"));
        for subcommand in subcommands() {
            assert!(script.contains(&subcommand), "{shell} {subcommand}");
        }
        for hidden in HIDDEN {
            assert!(!script.contains(hidden), "{shell} {hidden}");
        }
    }
    assert!(output("completions bash").contains("--no-wait"));
}

#[test]
fn there_is_a_manual_page_of_each_subcommand() {
    let page = output("man");
    assert_like(&page, "….TH redlock 1…Exit codes…");
    assert!(!page.contains("redlock\\-help"), "{page}");
    assert_like(&output("man config show"), "….TH redlock-config-show 1…");
    let scene = Scene::new(1);
    scene.run("man --directory .").quietly(0);
    for subcommand in subcommands() {
        let name = format!("redlock\\-{subcommand}(1)");
        assert!(page.contains(&name), "{subcommand}: {page}");
        let page = output(&format!("man {subcommand}"));
        assert!(page.contains(".SH SYNOPSIS"), "{subcommand}");
        assert!(scene.has(&format!("redlock-{subcommand}.1")));
    }
    for hidden in HIDDEN {
        assert!(!page.contains(&hidden.replace('-', "\\-")), "{page}");
        assert!(!scene.has(&format!("redlock-{hidden}.1")), "{hidden}");
        scene.run(&format!("man {hidden}")).ends(64);
    }
}

#[test]
fn the_help_of_every_subcommand_has_examples() {
    let further = [
        "config check",
        "config example",
        "config show",
        "nodes forget",
        "nodes wait",
    ];
    let further = further.into_iter().map(str::to_owned);
    for subcommand in subcommands().into_iter().chain(further) {
        let help = output(&format!("{subcommand} --help"));
        let (_, examples) = help.split_once("Examples:\n").unwrap();
        assert_like(examples, &format!("…  redlock {subcommand}…"));
        // Lines arranged by hand must fit on any terminal and manual page; prose is wrapped to fit.
        for line in examples.lines().filter(|line| line.starts_with("  ")) {
            assert!(line.len() <= 72, "{subcommand}: {line}");
        }
    }
}

#[test]
fn help_of_every_subcommand_lists_its_exit_codes() {
    let mut checked = 0;
    for (code, line) in LINES.iter().chain(WITHOUT_A_QUORUM) {
        // Of several commands in a line, the code is that of the last.
        let Some(line) = line.rsplit("&& ").next().unwrap().strip_prefix("redlock ") else {
            continue;
        };
        let has_actions = line.starts_with("config") || line.starts_with("nodes");
        let words = line.split(' ').take_while(|word| !word.starts_with('-'));
        let words: Vec<_> = words.take(1 + usize::from(has_actions)).collect();
        if words.is_empty() {
            continue;
        }
        let command = words.join(" ");
        let codes = exit_codes(&output(&format!("{command} --help")));
        let has = |code: &str| codes.iter().any(|known| known == code);
        // The row "other" covers the exit code of the user's command.
        assert!(has(&code.to_string()) || has("other"), "{line}: {codes:?}");
        let page = output(&format!("man {command}"));
        for code in codes {
            assert!(page.contains(&format!("  {code}  ")), "{code}: {page}");
        }
        checked += 1;
    }
    assert!(checked > 30);
}

/// The codes in the last part of a help.
fn exit_codes(help: &str) -> Vec<String> {
    let (_, table) = help.split_once("Exit codes:\n").unwrap();
    let rows = table.lines().filter(|line| !line.starts_with("         "));
    rows.filter_map(|row| row.split_whitespace().next().map(str::to_owned))
        .collect()
}
