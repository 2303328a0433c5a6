//! A log at the level `info` for each thread, for tests that run all their tasks on one thread.

use std::cell::RefCell;
use std::io;

#[path = "named_block.rs"]
mod named_block;

thread_local! {
    static LOG: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// Starts an empty log for the current thread.
pub(crate) fn start() {
    let logger = tracing_subscriber::fmt().with_ansi(false).without_time();
    // Another test may have installed it.
    let _ = logger.with_writer(|| ThreadLog).try_init();
    LOG.take();
}

/// The lines of the current thread's log that contain `text`.
pub(crate) fn lines_with(text: &str) -> Vec<String> {
    let log = LOG.with_borrow(|log| String::from_utf8_lossy(log).into_owned());
    let lines = log.lines().filter(|line| line.contains(text));
    lines.map(str::to_owned).collect()
}

/// Checks that `lines` are the block of `docs/troubleshooting.md` with this name. There, `…` stands
/// for any text, and a line begins after its target.
#[track_caller]
pub(crate) fn assert_documented(name: &str, lines: &[String]) {
    let page = include_str!("../../docs/troubleshooting.md");
    let documented = Vec::from_iter(named_block::named_block(page, name).lines());
    assert_eq!(lines.len(), documented.len(), "{lines:#?}");
    for (line, documented) in lines.iter().zip(documented) {
        let mut parts = documented.split('…');
        let rest = parts.try_fold(&**line, |rest, part| Some(rest.split_once(part)?.1));
        assert!(rest.is_some(), "{line} differs from {documented}");
    }
}

struct ThreadLog;

impl io::Write for ThreadLog {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        LOG.with_borrow_mut(|log| log.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
