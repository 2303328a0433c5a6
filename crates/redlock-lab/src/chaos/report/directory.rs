//! The files in the directory of `--report`, which other tools may share. The tool recognizes its own
//! files by how they begin, and never replaces or deletes any other.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;

use crate::chaos::scenario::INSTANCES_MAX;
use crate::chaos::service::log::Source;

/// How much of a file is read to recognize it. The scenario's name and description come first.
const HEAD_BYTES: u64 = 64 << 10;

/// A file of the report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReportFile {
    Page,
    Json,
    Junit,
    Edn,
    /// The events of the built-in clients.
    History,
    Output(Source),
}

/// What has the name of a [`ReportFile`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Occupant {
    /// No file, or an empty one. The tool can write there without destroying anything.
    Nothing,
    Ours,
    Foreign,
}

impl ReportFile {
    /// The files that only a run with a verdict writes.
    pub(crate) const VERDICT: [Self; 4] = [Self::Json, Self::Junit, Self::Edn, Self::Page];

    pub(crate) fn name(self) -> String {
        match self {
            Self::Page => "report.html".to_owned(),
            Self::Json => "report.json".to_owned(),
            Self::Junit => "junit.xml".to_owned(),
            Self::Edn => "history.edn".to_owned(),
            Self::History => "history.jsonl".to_owned(),
            Self::Output(source) => source.file_name(),
        }
    }

    /// Creates the file, or empties that of an earlier run. Returns `None` if the name is taken by a
    /// foreign file.
    pub(crate) fn create(self, directory: &Path) -> io::Result<Option<File>> {
        match self.occupant(directory) {
            Occupant::Nothing | Occupant::Ours => {
                File::create(directory.join(self.name())).map(Some)
            }
            Occupant::Foreign => Ok(None),
        }
    }

    pub(crate) fn occupant(self, directory: &Path) -> Occupant {
        let path = directory.join(self.name());
        match fs::symlink_metadata(&path) {
            // Any other error than a missing file recurs when the file is created.
            Err(_) => Occupant::Nothing,
            Ok(found) if !found.is_file() => Occupant::Foreign,
            Ok(found) if found.len() == 0 => Occupant::Nothing,
            Ok(_) if read_head(&path).is_ok_and(|head| self.is_own_head(&head)) => Occupant::Ours,
            Ok(_) => Occupant::Foreign,
        }
    }

    fn remove(self, directory: &Path) {
        if self.occupant(directory) == Occupant::Ours {
            // An unwritable directory is reported when the run creates its files.
            let _ = fs::remove_file(directory.join(self.name()));
        }
    }

    fn is_own_head(self, head: &str) -> bool {
        match self {
            Self::Page => head.starts_with("<!doctype") && head.contains("<h1>redlock chaos: "),
            Self::Json => head.starts_with("{\n  \"about\": ") && head.contains("\"availability\""),
            // A tool that merges reports can have added other suites.
            Self::Junit => {
                head.contains("<testsuite name=\"redlock chaos\"")
                    && head.matches("<testsuite ").count() == 1
            }
            Self::Edn => head.starts_with("{:index 0, :time ") && head.contains(", :key \"chaos:"),
            Self::History => head.starts_with("{\"client\":") && head.contains(",\"life\":"),
            Self::Output(_) => begins_with_time_column(head),
        }
    }
}

/// Removes an earlier run's verdict, which would otherwise pass for that of a run without one.
pub(crate) fn remove_verdict_files(directory: &Path) {
    for file in ReportFile::VERDICT {
        file.remove(directory);
    }
}

/// Removes the output of an earlier run, which may have had more sources.
pub(crate) fn remove_output_files(directory: &Path) {
    let instances = (0..INSTANCES_MAX).map(Source::Instance);
    for source in instances.chain([Source::Check, Source::Faults]) {
        ReportFile::Output(source).remove(directory);
    }
}

/// Returns a warning for each of `files` whose name is taken, as a sentence without a full stop.
pub(crate) fn describe_skipped_files(directory: &Path, files: &[ReportFile]) -> Vec<String> {
    let taken = files
        .iter()
        .filter(|file| file.occupant(directory) == Occupant::Foreign);
    let warnings = taken.map(|file| {
        format!(
            "the report lacks its {}, because {} has another file of that name: give --report a \
             directory of its own",
            file.name(),
            directory.display(),
        )
    });
    warnings.collect()
}

fn read_head(path: &Path) -> io::Result<String> {
    let mut head = Vec::new();
    File::open(path)?.take(HEAD_BYTES).read_to_end(&mut head)?;
    Ok(String::from_utf8_lossy_owned(head))
}

/// Whether a text begins like a [line of output](crate::chaos::service::log::OutputLine::with_time).
fn begins_with_time_column(text: &str) -> bool {
    let first_word = text.split_whitespace().next().unwrap_or_default();
    let seconds = first_word.parse::<f64>();
    seconds.is_ok_and(|seconds| text.starts_with(&format!("{seconds:8.3}  ")))
}
