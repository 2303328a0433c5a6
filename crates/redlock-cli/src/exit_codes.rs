//! The table of exit codes and their meanings.
//!
//! The exit code sections of `redlock --help`, of each subcommand's help and of the manual pages
//! are generated from this table. docs/tool.md lists the same codes.

use std::fmt::{self, Write as _};

use clap::Command;
use redlock_console::Exit;

/// The column at which the meanings start. It keeps the lines short enough for any terminal and for
/// manual pages.
const INDENT: usize = 9;

struct Row {
    code: Code,
    /// The meaning shown in the top-level help, which covers all subcommands.
    summary: &'static str,
    /// The meaning for specific subcommands, as (subcommands, meaning). The first matching entry
    /// applies, and [`ALL_SUBCOMMANDS`] matches every subcommand.
    per_subcommand: &'static [(&'static [&'static str], &'static str)],
}

enum Code {
    Of(Exit),
    Signal,
    /// The exit code of the user's command.
    Command,
}

const ALL_SUBCOMMANDS: &[&str] = &[];

const TABLE: [Row; 14] = [
    Row {
        code: Code::Of(Exit::SUCCESS),
        summary: "success. doctor: healthy. inspect, leader, list: there is one",
        per_subcommand: &[
            (&["bench"], "each lock was granted and released"),
            (
                &["break"],
                "the holder has lost its quorum, or there was none",
            ),
            (
                &["chaos"],
                "nothing is wrong, and all faults of the scenario were played",
            ),
            (&["config check"], "there is no mistake"),
            (&["demo"], "nothing went wrong under the lock"),
            (&["dev"], "ended by Ctrl-C, or by HUP, QUIT or TERM"),
            (&["doctor"], "healthy"),
            (&["init"], "all nodes have been declared, now or before"),
            (&["inspect"], "somebody holds the lock or a slot"),
            (&["leader"], "somebody leads"),
            (&["list"], "there are locks that are held"),
            (&["members"], "there is nothing to wait for"),
            (&["nodes forget"], "all nodes have forgotten it"),
            (&["nodes wait"], "all nodes vote"),
            (&["serve"], "ended by Ctrl-C, or by HUP, QUIT or TERM"),
            (ALL_SUBCOMMANDS, "success"),
        ],
    },
    Row {
        code: Code::Of(Exit::UNCLEAN),
        summary: "not as it should be. doctor: a problem, though a quorum votes.\n\
                  inspect, leader, list: there is none. break, init, nodes:\n\
                  answered with no. bench, chaos, demo, init, nodes: not all\n\
                  went well.\n\
                  members: clients use several lists of nodes.\n\
                  tune --check: a setting in use is unsafe or wasteful",
        per_subcommand: &[
            (&["bench"], "some locks were not granted, or not released"),
            (
                &["break"],
                "answered with no, or readers, permits or data of an\napplication are there, and stay",
            ),
            (&["chaos"], "something is wrong, or answered with no"),
            (
                &["demo"],
                "lost updates, two holders at a time, keys left behind, or\nnot all was done",
            ),
            (&["doctor"], "a problem, though a quorum votes"),
            (
                &["init"],
                "answered with no, or some nodes have not been declared",
            ),
            (&["inspect"], "nobody holds it"),
            (&["leader"], "nobody leads"),
            (&["list"], "no lock is held"),
            (
                &["members"],
                "clients use several lists of nodes, or this one has no votes",
            ),
            (
                &["nodes forget"],
                "answered with no, or some nodes have not forgotten it",
            ),
            (
                &["nodes wait"],
                "after --limit some nodes have no vote, though a quorum has",
            ),
            (
                &["tune"],
                "with --check: a setting in use is unsafe or wasteful",
            ),
        ],
    },
    Row {
        code: Code::Of(Exit::INCONCLUSIVE),
        summary: "chaos: nothing is wrong, but not all was tested",
        per_subcommand: &[(&["chaos"], "nothing is wrong, but not all was tested")],
    },
    Row {
        code: Code::Of(Exit::USAGE),
        summary: "wrong usage, or no nodes given",
        per_subcommand: &[
            (
                &[
                    "chaos",
                    "completions",
                    "config example",
                    "demo",
                    "dev",
                    "man",
                ],
                "wrong usage",
            ),
            (
                &["break", "init", "nodes forget"],
                "wrong usage, no nodes given, or no terminal to ask on",
            ),
            (ALL_SUBCOMMANDS, "wrong usage, or no nodes given"),
        ],
    },
    Row {
        code: Code::Of(Exit::NO_QUORUM),
        summary: "no quorum: too few nodes answered, or too slowly",
        per_subcommand: &[
            (
                &["bench", "run"],
                "no quorum: too few nodes answered, or too slowly",
            ),
            (
                &["break"],
                "the nodes that did not answer may still give the holder\nits quorum",
            ),
            (&["doctor"], "this host can take no lock"),
            (&["init"], "fewer nodes vote afterwards than have to agree"),
            (
                &["inspect", "leader", "list", "members"],
                "too few nodes answered to know",
            ),
            (
                &["nodes forget"],
                "fewer nodes have forgotten it than have to agree",
            ),
            (
                &["nodes wait"],
                "after --limit fewer nodes vote than have to agree",
            ),
            (
                &["tune"],
                "fewer nodes could be measured than have to agree",
            ),
        ],
    },
    Row {
        code: Code::Of(Exit::INTERNAL),
        summary: "a bug of redlock; please report it",
        per_subcommand: &[(ALL_SUBCOMMANDS, "a bug of redlock; please report it")],
    },
    Row {
        code: Code::Of(Exit::SYSTEM),
        summary: "the operating system refused something",
        per_subcommand: &[
            (
                &["demo", "dev"],
                "the operating system refused something, or there is no\nredis-server",
            ),
            (
                &["chaos"],
                "the operating system refused something, a node cannot be\nused, or there is no redis-server",
            ),
            (ALL_SUBCOMMANDS, "the operating system refused something"),
        ],
    },
    Row {
        code: Code::Of(Exit::LOCK_LOST),
        summary: "run, elect: the lock was lost, and the command was ended",
        per_subcommand: &[(
            &["elect", "run"],
            "the lock was lost while the command ran, which was ended",
        )],
    },
    Row {
        code: Code::Of(Exit::CONTENDED),
        summary: "another owner holds the lock; try again later.\n\
                  run: or the code of --conflict-exit-code",
        per_subcommand: &[
            (
                &["run"],
                "another owner holds the lock; try again later.\nOr the code of --conflict-exit-code",
            ),
            (&["elect"], "a redlock above this one holds the lock"),
        ],
    },
    Row {
        code: Code::Of(Exit::CONFIGURATION),
        summary: "a setting, key or node URL cannot be used.\n\
                  run, elect: other clients use other nodes or another quorum.\n\
                  run: this machine's clock is wrong",
        per_subcommand: &[
            (&["completions", "config example", "demo", "dev", "man"], ""),
            (&["chaos"], "a setting or the scenario cannot be used"),
            (&["config check"], "there are mistakes"),
            (
                &["run"],
                "a setting, key or node URL cannot be used, other clients use\nother nodes or another quorum, or this machine's clock is wrong",
            ),
            (
                &["elect"],
                "a setting, key or node URL cannot be used, or other clients\nuse other nodes or another quorum",
            ),
            (ALL_SUBCOMMANDS, "a setting, key or node URL cannot be used"),
        ],
    },
    Row {
        code: Code::Of(Exit::NOT_EXECUTABLE),
        summary: "run, elect, chaos: the command was found but cannot be executed",
        per_subcommand: &[(
            &["chaos", "elect", "run"],
            "the command was found but cannot be executed",
        )],
    },
    Row {
        code: Code::Of(Exit::NOT_FOUND),
        summary: "run, elect, chaos: the command was not found",
        per_subcommand: &[(&["chaos", "elect", "run"], "the command was not found")],
    },
    Row {
        code: Code::Signal,
        summary: "ended by signal n",
        per_subcommand: &[
            (&["dev", "serve"], "ended by another signal, n"),
            (ALL_SUBCOMMANDS, "ended by signal n"),
        ],
    },
    Row {
        code: Code::Command,
        summary: "run, elect: the command's own exit code",
        per_subcommand: &[(&["elect", "run"], "the command's own exit code")],
    },
];

/// Adds the exit codes to the help of the tool and of each of its subcommands.
pub(crate) fn add_to_help(command: Command) -> Command {
    let all = format_exit_codes(TABLE.iter().map(|row| (&row.code, row.summary)));
    add_to_subcommand_help(command, "").after_help(all)
}

/// Adds the exit codes to each visible subcommand, recursively. `path` is the full name of
/// `command`, such as `config`, and is empty at the top level.
fn add_to_subcommand_help(command: Command, path: &str) -> Command {
    command.mut_subcommands(|subcommand| {
        let path = format!("{path} {}", subcommand.get_name())
            .trim_start()
            .to_owned();
        if subcommand.is_hide_set() {
            return subcommand;
        }
        if subcommand.has_subcommands() {
            return add_to_subcommand_help(subcommand, &path);
        }
        let help = subcommand
            .get_after_long_help()
            .map(|help| format!("{help}\n\n"))
            .unwrap_or_default();
        subcommand.after_long_help(help + &format_exit_codes(codes_of_subcommand(&path)))
    })
}

/// Returns the exit codes of the subcommand `path`, each with its meaning for that subcommand.
fn codes_of_subcommand(path: &str) -> impl Iterator<Item = (&'static Code, &'static str)> {
    TABLE.iter().filter_map(move |row| {
        let fits = |subcommands: &[&str]| subcommands.is_empty() || subcommands.contains(&path);
        let (_, meaning) = row
            .per_subcommand
            .iter()
            .find(|(subcommands, _)| fits(subcommands))?;
        (!meaning.is_empty()).then_some((&row.code, *meaning))
    })
}

fn format_exit_codes<'a>(rows: impl Iterator<Item = (&'a Code, &'a str)>) -> String {
    let mut text = String::from("Exit codes:");
    for (code, meaning) in rows {
        let meaning = meaning.replace('\n', &format!("\n{:INDENT$}", ""));
        let _ = write!(text, "\n  {:>5}  {meaning}", code.to_string());
    }
    text
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Of(exit) => exit.fmt(f),
            Self::Signal => f.write_str("128+n"),
            Self::Command => f.write_str("other"),
        }
    }
}

#[cfg(test)]
mod tests;
