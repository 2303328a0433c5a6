//! Messages about a wrong command line.

use std::env;
use std::ffi::OsString;
use std::iter;
use std::process::ExitCode;

use clap::Parser as _;
use clap::error::ErrorKind;
use redlock_console::{Exit, mask_passwords, quote, stderr};

use crate::Cli;

/// Prints clap's message and returns the exit code: 0 for help and version, 64 for wrong usage, where clap
/// itself would exit with 2.
pub(crate) fn tell(error: &clap::Error) -> ExitCode {
    let exit = if error.use_stderr() {
        Exit::USAGE
    } else {
        Exit::SUCCESS
    };
    let arguments: Vec<OsString> = env::args_os().skip(1).collect();
    match without_passwords(error, &arguments) {
        Some(text) => {
            stderr::say(text.into_bytes());
            stderr::flush();
        }
        // With stderr or stdout closed the message is lost.
        None => drop(error.print()),
    }
    if let Some(meant) = forgotten_dashes(error, arguments) {
        stderr::say(
            format!("\nredlock: the command must follow `--`; did you mean\n  redlock {meant}\n")
                .into_bytes(),
        );
        stderr::flush();
    }
    exit.into()
}

/// Clap's message, which repeats what is wrong, with masked passwords; `None` if there is no password in it.
fn without_passwords(error: &clap::Error, arguments: &[OsString]) -> Option<String> {
    let text = error.to_string();
    let arguments = arguments.iter().map(|argument| argument.to_string_lossy());
    let masked = arguments.fold(text.clone(), |text, argument| {
        // Of `--option=value` the message may repeat the value alone.
        let value = argument.split_once('=').map_or("", |(_, value)| value);
        let parts = [&*argument, value]
            .into_iter()
            .filter(|part| mask_passwords(part) != **part);
        parts.fold(text, |text, part| text.replace(part, &mask_passwords(part)))
    });
    (masked != text).then_some(masked)
}

/// The command line with the missing `--` inserted, if it is `run KEY COMMAND`. The first word after the
/// options is taken for the key, and the second for the command.
fn forgotten_dashes(error: &clap::Error, arguments: Vec<OsString>) -> Option<String> {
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
    // `consul lock` and others take a line for a shell.
    let shell = match command {
        [line] if line.contains(' ') => "sh -c ",
        _ => "",
    };
    Some(format!("{} -- {shell}{}", quoted(before), quoted(command)))
}

fn quoted(words: &[String]) -> String {
    words
        .iter()
        .map(|word| quote(&mask_passwords(word)))
        .collect::<Vec<_>>()
        .join(" ")
}
