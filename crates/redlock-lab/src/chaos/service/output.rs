//! The destinations of the output of the user's commands: the report's files and stderr. Stdout is
//! reserved for the verdict.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;

use redlock_console::stderr;

use super::log::{OutputLine, Source};
use crate::chaos::report::directory::{ReportFile, remove_output_files};
use crate::chaos::run_log::RunLog;

#[derive(Debug, Default)]
pub(crate) struct OutputWriter {
    files: BTreeMap<Source, File>,
    /// The first error of a write to a file.
    pub(crate) error: Option<io::Error>,
}

impl OutputWriter {
    /// Creates a file for each source, and removes the files of an earlier run's other sources.
    pub(crate) fn create(directory: &Path, sources: &[Source]) -> io::Result<Self> {
        remove_output_files(directory);
        let mut files = BTreeMap::new();
        for source in sources {
            if let Some(file) = ReportFile::Output(*source).create(directory)? {
                files.insert(*source, file);
            }
        }
        Ok(Self { files, error: None })
    }

    /// Writes a line to its file, with its time. The line also goes to stderr, unless it is from
    /// one of several instances and has a file.
    pub(crate) fn write(&mut self, source: Source, line: &OutputLine, log: &RunLog) {
        let text = &line.text;
        let file = self.files.get_mut(&source);
        match source {
            Source::Instance(_) if log.service.instances.len() > 1 => {
                if file.is_none() {
                    let name = log.service.source_name(source);
                    stderr::say(format!("{name}: {text}\n").into_bytes());
                }
            }
            Source::Instance(_) | Source::Check | Source::Faults => {
                stderr::say(format!("{text}\n").into_bytes());
            }
        }
        if let Some(file) = file
            && let Err(error) = file.write_all((line.with_time(log.began_at) + "\n").as_bytes())
        {
            self.error.get_or_insert(error);
        }
    }
}
