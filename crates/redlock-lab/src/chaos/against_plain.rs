//! `redlock chaos --against-plain`: runs the same scenario and seed with a plain Redlock and with
//! this library, and prints the results side by side.

use std::fmt::Write as _;
use std::future::ready;
use std::path::PathBuf;

use redlock_console::signals::{ENDING, Signals};
use redlock_console::{Exit, Failure, Report, output};
use serde_json::{Value, json};

use super::fenced_store::Stamping;
use super::report::ReportData;
use super::report::directory::remove_verdict_files;
use super::{Args, format_occurrences};

/// The settings that reduce this library to Redlock as the Redis documentation specifies it: no
/// restart guard, no clock guard, no renewals, and retries after random delays.
const PLAIN_SETTINGS: [(&str, &str); 4] = [
    ("dangerous_no_restart_guard", "true"),
    ("dangerous_no_clock_guard", "true"),
    ("keep_alive", "false"),
    ("retry.strategy", "exponential"),
];

const PLAIN_NAME: &str = "plain Redlock";
const OUR_NAME: &str = "redlock-quorum";

/// The lock that the clients of a run use.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Variant {
    #[default]
    Ours,
    Plain,
}

impl Variant {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Ours => OUR_NAME,
            Self::Plain => PLAIN_NAME,
        }
    }

    /// Returns the settings that override those of the user.
    pub(super) fn settings(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Ours => &[],
            Self::Plain => &PLAIN_SETTINGS,
        }
    }

    /// Returns how the store uses fencing tokens. Plain Redlock has none that a store could check.
    pub(super) fn stamping(self, of_scenario: Stamping) -> Stamping {
        match self {
            Self::Ours => of_scenario,
            Self::Plain => Stamping::Never,
        }
    }
}

/// Runs the scenario twice: with plain Redlock, then with this library. The exit code is that of
/// the second run, because the first run is expected to show violations.
pub(super) async fn run_comparison(mut args: Args, report: Report) -> Result<Exit, Failure> {
    // The second run does not begin if the first cannot start.
    if let Some(directory) = report_directory(&args, OUR_NAME) {
        remove_verdict_files(&directory);
    }
    // Both runs use the same seed.
    args.seed = Some(args.seed.map_or_else(crate::seed::random_seed, Ok)?);
    let mut signals = Signals::listen(&ENDING)?;
    let mut verdicts = Vec::new();
    let mut exit = Exit::SUCCESS;
    for variant in [Variant::Plain, Variant::Ours] {
        let name = variant.name();
        let mut args = args.clone();
        args.variant = variant;
        args.report = report_directory(&args, name);
        report.notice(format_args!("{name}:"));
        let before = verdicts.len();
        let keep = |report_data: ReportData<'_>| {
            verdicts.push(report_data.as_json());
            Ok(())
        };
        exit = Box::pin(super::run_once(&args, &[], report, keep)).await?;
        let interrupted = tokio::select! {
            biased;
            signal = signals.next() => Some(signal),
            () = ready(()) => None,
        };
        // Skip the comparison if an interrupt left either run without a verdict. An
        // interrupted second run that has a partial verdict is still compared.
        if let Some(signal) = interrupted
            && verdicts.len() < 2
        {
            return Ok(Exit::by_signal(signal));
        }
        // The scenario did not run, and the reason has already been reported.
        if verdicts.len() == before {
            return Ok(exit);
        }
    }
    let [plain, ours] = &verdicts[..] else {
        return Ok(exit);
    };
    if args.json {
        output::print_json(&json!({ "plain": plain, "redlock_quorum": ours }))?;
    } else {
        output::print(&comparison_table(plain, ours))?;
    }
    Ok(exit)
}

/// Returns the subdirectory of `--report` for the run with this name.
fn report_directory(args: &Args, name: &str) -> Option<PathBuf> {
    Some(args.report.as_ref()?.join(name.replace(' ', "-")))
}

/// The kinds of violation in which a lock had too many holders.
const TOO_MANY_HOLDERS_KINDS: [&str; 2] = ["overlap", "too_many"];
const STALE_WRITE_KINDS: [&str; 1] = ["stale_write"];

/// Formats one cell of the comparison table from a run's JSON verdict.
type CellFormatter = fn(&Value) -> String;

fn comparison_table(plain: &Value, ours: &Value) -> String {
    let mut text = format!(
        "{}, seed {}: {}\n\n",
        string_field(plain, "scenario"),
        plain["seed"],
        string_field(plain, "about")
    );
    let rows: [(&str, CellFormatter); 6] = [
        ("two clients held one lock", |verdict| {
            format_occurrences(violations_of_kinds(verdict, &TOO_MANY_HOLDERS_KINDS).count() as u64)
        }),
        ("a stale write overwrote a newer one", |verdict| {
            format_occurrences(violations_of_kinds(verdict, &STALE_WRITE_KINDS).count() as u64)
        }),
        ("the store rejected a stale write", |verdict| {
            format_occurrences(verdict["counts"]["stale_writes"].as_u64().unwrap_or(0))
        }),
        ("locks", |verdict| verdict["counts"]["sections"].to_string()),
        ("locks were available", |verdict| {
            format!(
                "{:.0} % of the time",
                verdict["availability"]["share"].as_f64().unwrap_or(0.0) * 100.0
            )
        }),
        ("verdict", verdict_cell),
    ];
    let _ = writeln!(text, "  {:<36}{:<20}{}", "", PLAIN_NAME, OUR_NAME);
    for (name, value) in rows {
        let _ = writeln!(text, "  {name:<36}{:<20}{}", value(plain), value(ours));
    }
    for (name, verdict) in [(PLAIN_NAME, plain), (OUR_NAME, ours)] {
        for reason in verdict["untested"].as_array().into_iter().flatten() {
            let reason = reason.as_str().unwrap_or_default();
            let _ = writeln!(text, "\nnot tested with {name}: {reason}");
        }
        for kinds in [&TOO_MANY_HOLDERS_KINDS[..], &STALE_WRITE_KINDS] {
            let first = violations_of_kinds(verdict, kinds)
                .min_by(|one, other| violation_time(one).total_cmp(&violation_time(other)));
            if let Some(first) = first {
                let _ = writeln!(
                    text,
                    "\n{name} at {:.3} s: {}",
                    violation_time(first),
                    string_field(first, "text")
                );
                text.push_str(&overlap_diagram(first));
            }
        }
    }
    text
}

/// Returns the verdict. In a clean run, any overlaps are due to a fault that broke an assumption.
fn verdict_cell(verdict: &Value) -> String {
    let mut overlaps = violations_of_kinds(verdict, &TOO_MANY_HOLDERS_KINDS);
    if verdict["verdict"] == "clean" && overlaps.next().is_some() {
        return "overlaps excused".to_owned();
    }
    string_field(verdict, "verdict")
}

/// The width of the overlap diagram, in terminal columns.
const WIDTH: f64 = 60.0;

/// Draws the overlapping holds of a violation as bars, one per line.
fn overlap_diagram(violation: &Value) -> String {
    let holds: Vec<(&str, f64, f64)> = violation["holds"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|hold| {
            Some((
                hold["client"].as_str()?,
                hold["from"].as_f64()?,
                hold["until"].as_f64()?,
            ))
        })
        .collect();
    let from = holds
        .iter()
        .map(|hold| hold.1)
        .fold(f64::INFINITY, f64::min);
    let until = holds.iter().map(|hold| hold.2).fold(from, f64::max);
    let column = |at: f64| ((at - from) / (until - from) * WIDTH).round() as usize;
    let bar = |(client, start, end): &(&str, f64, f64)| {
        let before = " ".repeat(column(*start));
        let held = "█".repeat((column(*end) - column(*start)).max(1));
        format!("  {client:<10}{before}{held}\n")
    };
    holds.iter().map(bar).collect()
}

fn string_field(verdict: &Value, field: &str) -> String {
    verdict[field].as_str().unwrap_or_default().to_owned()
}

fn violations_of_kinds<'a>(
    verdict: &'a Value,
    kinds: &'a [&str],
) -> impl Iterator<Item = &'a Value> {
    let lists = ["violations", "excused"]
        .into_iter()
        .filter_map(|list| verdict[list].as_array());
    lists.flatten().filter(|violation| {
        violation["kind"]
            .as_str()
            .is_some_and(|kind| kinds.contains(&kind))
    })
}

fn violation_time(violation: &Value) -> f64 {
    violation["at"].as_f64().unwrap_or(f64::INFINITY)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_comparison_hides_neither_excused_overlaps_nor_untested_parts() {
        let plain = json!({ "verdict": "clean", "excused": [{ "kind": "overlap" }] });
        let ours = json!({ "verdict": "inconclusive", "untested": ["no daemon"] });
        let table = comparison_table(&plain, &ours);
        assert!(
            table.contains("overlaps excused    inconclusive"),
            "{table}"
        );
        assert!(table.contains("redlock-quorum: no daemon"), "{table}");
    }
}
