//! Error messages for invalid command lines.

use std::env;
use std::ffi::OsString;
use std::iter;
use std::process::ExitCode;

use clap::Parser as _;
use clap::error::ErrorKind;
use redlock_console::{Exit, mask_passwords, quote, stderr};

use crate::Cli;

/// Prints clap's message and returns the exit code: 0 for help and version, and 64 for a usage
/// error (where clap itself would use 2).
pub(crate) fn report_clap_error(error: &clap::Error) -> ExitCode {
    let exit = if error.use_stderr() {
        Exit::USAGE
    } else {
        Exit::SUCCESS
    };
    let arguments: Vec<OsString> = env::args_os().skip(1).collect();
    match masked_error_message(error, &arguments) {
        Some(text) => {
            stderr::say(text.into_bytes());
            stderr::flush();
        }
        // If stderr or stdout is closed, the message is lost.
        None => drop(error.print()),
    }
    if let Some(meant) = suggest_missing_dashes(error, arguments) {
        stderr::say(
            format!("\nredlock: the command must follow `--`; did you mean\n  redlock {meant}\n")
                .into_bytes(),
        );
        stderr::flush();
    }
    exit.into()
}

/// Returns clap's message with passwords masked, because it quotes the invalid argument. `None` if
/// the message contains no password.
fn masked_error_message(error: &clap::Error, arguments: &[OsString]) -> Option<String> {
    let text = error.to_string();
    let arguments = arguments.iter().map(|argument| argument.to_string_lossy());
    let masked = arguments.fold(text.clone(), |text, argument| {
        // For `--option=value`, the message may quote only the value.
        let value = argument.split_once('=').map_or("", |(_, value)| value);
        let parts = [&*argument, value]
            .into_iter()
            .filter(|part| mask_passwords(part) != **part);
        parts.fold(text, |text, part| text.replace(part, &mask_passwords(part)))
    });
    (masked != text).then_some(masked)
}

/// Suggests a corrected command line for `run KEY COMMAND` without `--`. The first word after the
/// options is taken as the key, and the second as the command.
fn suggest_missing_dashes(error: &clap::Error, arguments: Vec<OsString>) -> Option<String> {
    let words: Vec<String> = arguments
        .into_iter()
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
    let shell = match command {
        [line] if line.contains(' ') => "sh -c ",
        _ => "",
    };
    Some(format!(
        "{} -- {shell}{}",
        quote_words(before),
        quote_words(command)
    ))
}

fn quote_words(words: &[String]) -> String {
    words
        .iter()
        .map(|word| quote(&mask_passwords(word)))
        .collect::<Vec<_>>()
        .join(" ")
}
