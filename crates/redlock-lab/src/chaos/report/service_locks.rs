//! The figures of the service's locks, as text, HTML and JSON.

use std::time::Duration;

use redlock_console::output::{escaped, short};
use serde_json::{Value, json};

use super::ReportData;
use super::json::round_to_micros;
use crate::chaos::judge::LockFigures;

const HEADINGS: [&str; 6] = [
    "lock",
    "acquired",
    "hits",
    "takeovers",
    "longest gap",
    "recovery",
];
/// The maximum number of rows in a table. report.json has all of them.
const ROWS_MAX: usize = 12;

/// Returns the table for a terminal, followed by its notes.
pub(super) fn text_lines(data: ReportData<'_>) -> Vec<String> {
    let mut rows = rows(data);
    if rows.is_empty() {
        return Vec::new();
    }
    rows.insert(0, HEADINGS.map(str::to_owned));
    let widths = rows.iter().map(|[lock, ..]| lock.chars().count());
    let width = widths.max().unwrap_or(0);
    let lines = rows
        .iter()
        .map(|[lock, acquired, hits, takeovers, gap, recovery]| {
            format!("  {lock:width$}{acquired:>10}{hits:>6}{takeovers:>11}{gap:>13}{recovery:>10}")
        });
    lines.chain(notes(data)).collect()
}

pub(super) fn html_section(data: ReportData<'_>) -> String {
    let mut body = String::new();
    for row in rows(data) {
        let cells = row.map(|cell| escaped(&cell)).join("</td><td>");
        body += &format!("<tr><td>{cells}</td></tr>");
    }
    if body.is_empty() {
        return body;
    }
    format!(
        "<h2>Locks of the service</h2>\n<table><thead><tr><th>{}</th></tr></thead>\
         <tbody>{body}</tbody></table><p class=\"legend\">{}</p>\n",
        HEADINGS.join("</th><th>"),
        escaped(&notes(data).join("; ")),
    )
}

/// Returns the field `service` of report.json.
pub(super) fn as_json(data: ReportData<'_>) -> Value {
    if data.log.service.instances.is_empty() {
        return Value::Null;
    }
    let gap =
        |lock: &LockFigures| round_to_micros(lock.longest_gap.unwrap_or_default().as_secs_f64());
    let locks = data.judgement.service_locks.iter().map(|lock| {
        json!({
            "lock": lock.lock,
            "acquired": lock.acquisitions,
            "hits": lock.hits,
            "takeovers": lock.takeovers,
            "longest_gap": gap(lock),
            "recovery": lock.recovery.map(|time| round_to_micros(time.as_secs_f64())),
        })
    });
    json!({
        "longest_gap": data.judgement.slowest_service_lock().map(gap),
        "locks": locks.collect::<Value>(),
    })
}

pub(super) fn format_gap(gap: Option<Duration>) -> String {
    gap.map_or_else(|| "not measured".to_owned(), short)
}

fn rows(data: ReportData<'_>) -> Vec<[String; 6]> {
    let shown = data.judgement.service_locks.iter().take(ROWS_MAX);
    let rows = shown.map(|lock| {
        [
            lock.lock.escape_debug().to_string(),
            lock.acquisitions.to_string(),
            lock.hits.to_string(),
            lock.takeovers.to_string(),
            format_gap(lock.longest_gap),
            lock.recovery.map_or_else(|| "never".to_owned(), short),
        ]
    });
    rows.collect()
}

fn notes(data: ReportData<'_>) -> Vec<String> {
    let locks = &data.judgement.service_locks;
    let mut notes = Vec::new();
    if locks.len() > ROWS_MAX {
        notes.push(format!(
            "report.json has {} more locks",
            locks.len() - ROWS_MAX
        ));
    }
    if locks.iter().map(|lock| lock.hits).sum::<usize>() > data.log.hits().count() {
        notes.push("a fault counts once for each lock that its victim held".to_owned());
    }
    if locks.iter().any(|lock| lock.takeovers == 0) {
        notes.push("a lock without takeovers was not tested against a stale holder".to_owned());
    }
    notes
}
