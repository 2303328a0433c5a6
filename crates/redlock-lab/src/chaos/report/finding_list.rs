//! The list of findings on the page, in which each item links to its mark in the timeline.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use redlock_console::output::escaped;

use super::ReportData;
use super::findings::{Finding, describe_hold, format_time};
use super::html_page::render_expandable_items;
use crate::chaos::plan::FaultOrigin;
use crate::chaos::run_log::AppliedFault;

/// Renders the number of findings of each kind, followed by the findings.
pub(super) fn render(data: ReportData<'_>, findings: &[Finding]) -> String {
    let Some(first) = findings.first() else {
        return String::new();
    };
    let mut items: Vec<String> = findings.iter().map(|one| render_item(data, one)).collect();
    items[0] += &render_preceding_faults(data, first.at);
    format!(
        "<p>Violations in the order of time ({}). Each time links to the timeline.</p>\
         <div class=\"findings\">{}</div>",
        count_kinds(findings),
        render_expandable_items(&items)
    )
}

fn count_kinds(findings: &[Finding]) -> String {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for finding in findings {
        *counts.entry(finding.kind).or_default() += 1;
    }
    let counts = counts
        .iter()
        .map(|(kind, count)| format!("{count}&nbsp;×&nbsp;<code>{kind}</code>"));
    counts.collect::<Vec<_>>().join(", ")
}

fn render_item(data: ReportData<'_>, finding: &Finding) -> String {
    let time = format_time(data, finding.at);
    let text = escaped(&finding.text);
    let mut html = format!("<a href=\"#{}\">{time}</a> {text}", finding.id);
    for hold in &finding.holds {
        let _ = write!(
            html,
            "<small>{}</small>",
            escaped(&describe_hold(data, hold))
        );
    }
    html
}

/// Renders the last fault that began before `time`, with all its victims.
fn render_preceding_faults(data: ReportData<'_>, time: u64) -> String {
    let earlier = data.log.faults.iter().filter(|fault| fault.at <= time);
    let Some(last) = earlier.clone().max_by_key(|fault| fault.at) else {
        return String::new();
    };
    let mut faults: Vec<&AppliedFault> = match last.origin {
        FaultOrigin::Scheduled { .. } => earlier.filter(|one| one.origin == last.origin).collect(),
        FaultOrigin::Random => vec![last],
    };
    faults.sort_by_key(|fault| fault.at);
    let applied_at = faults
        .iter()
        .map(|fault| fault.applied_at)
        .fold(0, u64::max);
    let texts = faults
        .iter()
        .map(|fault| data.log.describe_fault(&fault.action, fault.name));
    format!(
        "<small><b>The preceding fault</b> began at {}, and had taken effect by {}: {}</small>",
        format_time(data, faults[0].at),
        format_time(data, applied_at),
        escaped(&texts.collect::<Vec<_>>().join(", "))
    )
}
