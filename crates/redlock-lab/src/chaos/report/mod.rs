//! The reports on a run: terminal text, JSON, JUnit XML, a Jepsen history, and an HTML page with a
//! timeline.

mod chart;
mod edn;
mod html_page;
mod json;
mod junit;
mod service;
mod service_locks;
mod text;
mod time_axis;
mod timeline;

use std::fs;
use std::io;
use std::path::Path;

use super::Run;
use super::judge::Judgement;
use super::run_log::RunLog;

/// The inputs of all reports: the run, its log and its verdict.
#[derive(Clone, Copy)]
pub(crate) struct ReportData<'a> {
    pub(crate) run: &'a Run,
    pub(crate) log: &'a RunLog,
    pub(crate) judgement: &'a Judgement,
}

impl ReportData<'_> {
    /// Formats the report for a terminal.
    pub(crate) fn as_text(self) -> String {
        text::render(self)
    }

    /// Returns the contents of report.json.
    pub(super) fn as_json(self) -> serde_json::Value {
        json::render(self)
    }

    /// Writes report.html, report.json, junit.xml and history.edn.
    pub(super) fn write_files(self, directory: &Path) -> io::Result<()> {
        fs::write(
            directory.join("report.json"),
            format!("{:#}\n", self.as_json()),
        )?;
        fs::write(directory.join("junit.xml"), junit::render(self))?;
        fs::write(directory.join("history.edn"), edn::render(self.log))?;
        fs::write(directory.join("report.html"), html_page::render(self))
    }

    /// Converts a timestamp to seconds since the beginning of the run.
    fn seconds_since_start(self, time: u64) -> f64 {
        let since = i128::from(time) - i128::from(self.log.began_at);
        since as f64 / 1e9
    }
}
