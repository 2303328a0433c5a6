//! Error messages for invalid command lines.

use std::env;
use std::ffi::OsString;
use std::iter;
use std::process::ExitCode;

use clap::Parser as _;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use redlock_console::{Exit, quote, stderr};
use redlock_quorum::internal::redact_rejected;

use crate::Cli;

/// Prints clap's message and returns the exit code: 0 for help and version, and 64 for a usage
/// error (where clap itself would use 2).
pub(crate) fn report_clap_error(mut error: clap::Error) -> ExitCode {
    let exit = if error.use_stderr() {
        Exit::USAGE
    } else {
        Exit::SUCCESS
    };
    redact_rejected_argument(&mut error);
    // If stderr or stdout is closed, the message is lost.
    drop(error.print());
    if let Some(meant) = suggest_missing_dashes(&error, env::args_os().skip(1)) {
        stderr::say(
            format!("\nredlock: the command must follow `--`; did you mean\n  redlock {meant}\n")
                .into_bytes(),
        );
        stderr::flush();
    }
    exit.into()
}

/// Redacts the argument that clap's message quotes.
fn redact_rejected_argument(error: &mut clap::Error) {
    // For the other kinds of error, `InvalidArg` is the name of one of our options.
    let context = if error.kind() == ErrorKind::UnknownArgument {
        ContextKind::InvalidArg
    } else if error.kind() == ErrorKind::InvalidSubcommand {
        ContextKind::InvalidSubcommand
    } else {
        ContextKind::InvalidValue
    };
    let Some(ContextValue::String(argument)) = error.get(context) else {
        return;
    };
    let redacted = redact_rejected(argument);
    if redacted != *argument {
        error.insert(context, ContextValue::String(redacted));
        // The tips repeat the argument.
        error.insert(ContextKind::Suggested, ContextValue::None);
    }
}

/// Suggests a corrected command line for `run KEY COMMAND` without `--`. The first word after the
/// options is taken as the key, and the second as the command. The command is not repeated, because
/// any of its arguments may be a password.
fn suggest_missing_dashes(
    error: &clap::Error,
    arguments: impl Iterator<Item = OsString>,
) -> Option<String> {
    let words: Vec<String> = arguments
        .map(OsString::into_string)
        .collect::<Result<_, _>>()
        .ok()?;
    let is_mistaken = matches!(
        error.kind(),
        ErrorKind::UnknownArgument | ErrorKind::MissingRequiredArgument
    );
    let run = words.iter().position(|word| word == "run")?;
    if !is_mistaken || words.iter().any(|word| word == "--") {
        return None;
    }
    let meant = |command: &usize| {
        let (before, command) = words.split_at(*command);
        let words = iter::once("redlock").chain(before.iter().map(String::as_str));
        let words = words
            .chain(iter::once("--"))
            .chain(command.iter().map(String::as_str));
        Cli::try_parse_from(words).is_ok()
    };
    let (before, command) = words.split_at((run + 2..words.len()).find(meant)?);
    // `consul lock` and similar tools take the command as one shell string.
    let command = match command {
        [line] if line.contains(' ') => "sh -c 'COMMAND'",
        _ => "COMMAND",
    };
    // A redacted word could be pasted, and would then name another lock.
    if before.iter().any(|word| redact_rejected(word) != *word) {
        return Some(format!("run [OPTIONS] KEY -- {command}"));
    }
    let before: Vec<_> = before.iter().map(|word| quote(word)).collect();
    Some(format!("{} -- {command}", before.join(" ")))
}
