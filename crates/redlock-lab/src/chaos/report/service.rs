//! What the reports say about the user's service: the faults that hit a holder, and the output of
//! the instances and of the check.

use std::fmt::Write as _;

use redlock_console::output::escaped;
use serde_json::{Value, json};

use super::text::pluralize;
use super::{ReportData, service_locks, takeovers};
use crate::chaos::judge::crashes;
use crate::chaos::plan::FaultAction;
use crate::chaos::run_log::AppliedFault;
use crate::chaos::service::log::{CHECK_PLACEHOLDER, CheckOutcome, Hit, OutputLine, Source};

/// How many of the last lines of each source a report shows.
pub(super) const TAIL_LINES: usize = 20;
/// How many of the last lines of a failed instance the verdict quotes.
const CRASH_LINES: usize = 5;
/// How many failed instances the verdict quotes. They usually have the same cause.
const CRASHES_QUOTED: usize = 3;
/// How many lines of an instance are shown for each fault that cost it a lock.
const LINES_AFTER_LOSS: usize = 3;
/// The maximum number of hits listed on the page. report.json has all of them.
const HITS_LISTED_MAX: usize = 200;

/// Returns the lines of the terminal's report about the service.
pub(super) fn summary_lines(data: ReportData<'_>) -> Vec<String> {
    let service = &data.log.service;
    let mut lines = Vec::new();
    if !service.instances.is_empty() {
        lines.push(format!(
            "the service acquired {} in {}; {} of {} hit a holder, and caused {}",
            pluralize(service.locks.holds().len(), "lock"),
            pluralize(service.instances.len(), "instance"),
            data.log.hits().count(),
            pluralize(data.log.faults.len(), "fault"),
            pluralize(takeovers::find(data.log).len(), "takeover"),
        ));
        lines.extend(service_locks::text_lines(data));
    }
    match &service.check {
        Some(check) => lines.push(format!("the check {}", outcome_phrase(check))),
        None if lines.is_empty() => {}
        None => lines.push(
            "only the exit code of the service was checked; use --check to verify its data"
                .to_owned(),
        ),
    }
    lines
}

fn outcome_phrase(outcome: &CheckOutcome) -> &str {
    match outcome {
        CheckOutcome::NotRun => "was not run",
        CheckOutcome::Passed => "passed",
        CheckOutcome::Failed(how) => how,
    }
}

/// Returns the key figures of the service for the page, each with its caption.
pub(super) fn key_figures(data: ReportData<'_>) -> Vec<(String, &'static str)> {
    let log = data.log;
    let check = match &log.service.check {
        None => "none",
        Some(CheckOutcome::NotRun) => "not run",
        Some(CheckOutcome::Passed) => "passed",
        Some(CheckOutcome::Failed(_)) => "failed",
    };
    let taken_over = takeovers::find(log).len();
    let slowest = data.judgement.slowest_service_lock();
    let gap = service_locks::format_gap(slowest.and_then(|lock| lock.longest_gap));
    vec![
        (check.to_owned(), "your check"),
        (
            log.service.locks.holds().len().to_string(),
            "locks acquired by the service",
        ),
        (gap, "longest gap of the service"),
        (log.faults.len().to_string(), "faults"),
        (log.hits().count().to_string(), "faults hit a holder"),
        (taken_over.to_string(), "takeovers by another instance"),
    ]
}

/// Renders the output of a check that has failed.
pub(super) fn failed_check_section(data: ReportData<'_>) -> String {
    let service = &data.log.service;
    if service.check_failure().is_none() {
        return String::new();
    }
    let lines = service.check_messages();
    let last = &lines[lines.len().saturating_sub(TAIL_LINES)..];
    let output: String = last.iter().map(|line| escaped(line) + "\n").collect();
    format!("<pre><b>$ {CHECK_PLACEHOLDER}</b>\n{output}</pre>")
}

/// The last lines of an instance that has failed.
pub(super) struct CrashOutput<'a> {
    pub(super) heading: String,
    pub(super) lines: Vec<&'a str>,
}

/// Returns the last lines of the first failed instances that have printed any.
pub(super) fn crash_outputs(data: ReportData<'_>) -> impl Iterator<Item = CrashOutput<'_>> {
    let service = &data.log.service;
    let instances = service.instances.iter().enumerate();
    let outputs = instances.filter_map(move |(number, instance)| {
        let end = crashes::failed_output_end(data.log, number)?;
        let mut lines = service.messages(Source::Instance(number), end);
        lines.retain(|line| !line.is_empty());
        let lines = lines.split_off(lines.len().saturating_sub(CRASH_LINES));
        let heading = format!("the last lines of {}:", instance.name);
        (!lines.is_empty()).then_some(CrashOutput { heading, lines })
    });
    outputs.take(CRASHES_QUOTED)
}

/// Renders the [`crash_outputs`].
pub(super) fn crashes_section(data: ReportData<'_>) -> String {
    let mut html = String::new();
    for CrashOutput { heading, lines } in crash_outputs(data) {
        let output: String = lines.iter().map(|line| escaped(line) + "\n").collect();
        let _ = write!(html, "<pre><b>{}</b>\n{output}</pre>", escaped(&heading));
    }
    html
}

/// Renders the table of the faults that hit a holder. Its numbers are those of the timeline.
pub(super) fn hits_section(data: ReportData<'_>) -> String {
    let mut rows = String::new();
    for (hit, number) in data.log.hits().take(HITS_LISTED_MAX).zip(1..) {
        let lines = lines_after_loss(data, hit).map(|line| line.with_time(data.log.began_at));
        let lines: Vec<String> = lines.map(|line| escaped(line.trim_start())).collect();
        let _ = write!(
            rows,
            "<tr><td><b>{number}</b></td><td>{}</td><td class=\"output\">{}</td></tr>",
            escaped(&describe_fault(
                data,
                hit.fault,
                &data.log.all_hits_by(hit.fault)
            )),
            lines.join("<br>")
        );
    }
    if rows.is_empty() {
        return rows;
    }
    format!(
        "<h2>Faults that hit a holder</h2>\n<table class=\"hits\"><thead><tr><th></th><th>what \
         happened</th><th>output of this instance after it lost the \
         lock</th></tr></thead><tbody>{rows}</tbody></table>\n"
    )
}

/// Tells what a fault did to a holder, and what became of the locks of these `hits`.
pub(super) fn describe_fault(
    data: ReportData<'_>,
    fault: &AppliedFault,
    hits: &[Hit<'_>],
) -> String {
    let mut text = format!(
        "{} was {} from {}",
        data.log.victim_name(&fault.action),
        participle(fault),
        data.format_moment(fault.began_at())
    );
    if let Some(resumed_at) = fault.resumed_at {
        let _ = write!(text, " to {}", data.format_moment(resumed_at));
    }
    text.push('.');
    for hit in hits {
        let _ = write!(
            text,
            " It held {}, {}.",
            hit.hold.label(),
            describe_fate(data, *hit)
        );
    }
    text
}

/// Returns the state of a fault's victim, such as "paused".
pub(super) fn participle(fault: &AppliedFault) -> &'static str {
    match fault.action {
        FaultAction::Client { fault, .. } => fault.participle(),
        FaultAction::Node { .. } | FaultAction::Command { .. } => "hit",
    }
}

/// Tells what became of the lock, as a clause about it.
fn describe_fate(data: ReportData<'_>, hit: Hit<'_>) -> String {
    match hit.successor {
        Some(next) => format!(
            "which {} acquired at {}",
            data.log.service.instances[next.instance].name,
            data.format_moment(next.from)
        ),
        None if hit.hold.is_released || hit.hold.until > data.log.ended_at => {
            "and kept it".to_owned()
        }
        None => format!("which expired at {}", data.format_moment(hit.hold.until)),
    }
}

/// Returns the first lines that the victim printed after its lock had expired, and before it held
/// that lock again or was hit again.
fn lines_after_loss<'a>(
    data: ReportData<'a>,
    hit: Hit<'a>,
) -> impl Iterator<Item = &'a OutputLine> {
    let hold = hit.hold;
    let service = &data.log.service;
    let regained_at = service.locks.holds().iter().find_map(|next| {
        let is_own = next.instance == hold.instance && next.name() == hold.name();
        (is_own && next.from > hold.until).then_some(next.from)
    });
    let later_faults = data.log.faults.iter().filter(|next| next.at > hit.fault.at);
    let mut later_hits = later_faults.filter_map(|next| data.log.hit_by(next));
    let next_hit = later_hits.find(|next| next.hold.instance == hold.instance);
    let ends = regained_at
        .into_iter()
        .chain(next_hit.map(|next| next.fault.at));
    let end = ends.min().unwrap_or(u64::MAX);
    service
        .lines_after(Source::Instance(hold.instance), hold.until)
        .take_while(move |line| line.at < end)
        .filter(|_| !hold.is_released)
        .take(LINES_AFTER_LOSS)
}

/// Renders the last lines of each source.
pub(super) fn output_section(data: ReportData<'_>) -> String {
    let service = &data.log.service;
    let mut html = String::new();
    for source in service.output.keys() {
        let lines = tail(data, *source).map(|line| escaped(&line) + "\n");
        let _ = write!(
            html,
            "<details open><summary>{name}: last lines of <a \
             href=\"{file}\">{file}</a></summary><pre>{lines}</pre></details>",
            name = escaped(service.source_name(*source)),
            file = source.file_name(),
            lines = lines.collect::<String>(),
        );
    }
    if html.is_empty() {
        return html;
    }
    format!("<h2>Output</h2>\n{html}\n")
}

/// Returns the last lines of each source, under its name, for junit.xml.
pub(super) fn output_lines(data: ReportData<'_>) -> Vec<String> {
    let service = &data.log.service;
    let mut lines = Vec::new();
    for source in service.output.keys() {
        let name = service.source_name(*source);
        lines.push(format!("--- {name}: last lines of {}", source.file_name()));
        lines.extend(tail(data, *source));
    }
    lines
}

/// Returns the field `instances` of report.json.
pub(super) fn instances_as_json(data: ReportData<'_>) -> Value {
    let service = &data.log.service;
    let instances = service.instances.iter().enumerate();
    instances
        .map(|(number, instance)| {
            let holds = service.locks.holds().iter();
            json!({
                "name": instance.name,
                "locks": holds.filter(|hold| hold.instance == number).count(),
                "output": tail_as_json(data, Source::Instance(number)),
            })
        })
        .collect()
}

/// Returns the field `check` of report.json.
pub(super) fn check_as_json(data: ReportData<'_>) -> Value {
    let Some(check) = &data.log.service.check else {
        return Value::Null;
    };
    let passed = match check {
        CheckOutcome::NotRun => None,
        CheckOutcome::Passed => Some(true),
        CheckOutcome::Failed(_) => Some(false),
    };
    json!({
        "command": CHECK_PLACEHOLDER,
        "passed": passed,
        "output": tail_as_json(data, Source::Check),
    })
}

fn tail_as_json(data: ReportData<'_>, source: Source) -> Value {
    let lines = data.log.service.tail(source, TAIL_LINES);
    lines.map(|line| line.text.as_str()).collect()
}

fn tail(data: ReportData<'_>, source: Source) -> impl Iterator<Item = String> {
    let lines = data.log.service.tail(source, TAIL_LINES);
    lines.map(move |line| line.with_time(data.log.began_at))
}
