//! `redlock chaos --seeds`: runs a scenario with consecutive seeds, until a run is not clean.

use std::fmt::Write as _;
use std::future::ready;

use redlock_console::signals::{ENDING, Signals};
use redlock_console::{Exit, Failure, Report, output};
use serde_json::{Value, json};

use super::Args;
use super::report::ReportData;

/// Runs up to `count` seeds. Prints a line for each run, and the verdict of the last.
pub(super) async fn run_seeds(mut args: Args, count: u64, report: Report) -> Result<Exit, Failure> {
    let first = args.seed.map_or_else(crate::seed::random_seed, Ok)?;
    // A run does not notice a signal that arrives while it removes its nodes.
    let mut signals = Signals::listen(&ENDING)?;
    let mut summary = Summary::default();
    let mut outcome = Ok(Exit::SUCCESS);
    for number in 0..count {
        let seed = first.wrapping_add(number);
        args.seed = Some(seed);
        report.notice(format_args!("run {} of {count}, seed {seed}:", number + 1));
        let earlier_warnings = summary.warnings.clone();
        let run = super::run_once(&args, &earlier_warnings, report, |data| {
            summary.add(data);
            Ok(())
        });
        outcome = Box::pin(run).await;
        if !matches!(outcome, Ok(Exit::SUCCESS)) {
            break;
        }
        tokio::select! {
            biased;
            signal = signals.next() => {
                outcome = Ok(Exit::by_signal(signal));
                break;
            }
            () = ready(()) => {}
        }
        // The user's confirmation covers all runs.
        args.yes = true;
    }
    summary.print(&args, count)?;
    outcome
}

#[derive(Default)]
struct Summary {
    /// The seed and the verdict of each run.
    runs: Vec<Value>,
    /// The same as text, with a line for each run.
    lines: String,
    /// The warnings about the service from the runs so far, each with its seed.
    warnings: Vec<String>,
    last_text: String,
    last_json: Value,
}

impl Summary {
    fn add(&mut self, data: ReportData<'_>) {
        self.last_text = data.as_text();
        self.last_json = data.as_json();
        let verdict = &self.last_json["verdict"];
        self.runs
            .push(json!({ "seed": data.run.seed, "verdict": verdict }));
        let verdict = verdict.as_str().unwrap_or_default();
        let _ = write!(self.lines, "  seed {}: {verdict}", data.run.seed);
        if let Some(overlaps) = &data.judgement.overlaps {
            let _ = write!(self.lines, "; {overlaps}");
        }
        self.lines.push('\n');
        for warning in data.judgement.service_warnings() {
            self.warnings
                .push(format!("with seed {}, {warning}", data.run.seed));
        }
    }

    fn print(mut self, args: &Args, count: u64) -> Result<(), Failure> {
        if self.runs.is_empty() {
            return Ok(());
        }
        if args.json {
            self.last_json["runs"] = self.runs.into();
            return output::print_json(&self.last_json);
        }
        args.print_text_verdict(&format!(
            "ran {} of {count} seeds\n{}\n{}",
            self.runs.len(),
            self.lines,
            self.last_text
        ))
    }
}
