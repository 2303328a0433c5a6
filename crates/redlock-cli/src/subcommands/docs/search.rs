//! The search of `redlock docs`. It returns the only section that matches, or else a list of the
//! commands that print the matches.

use clap::Command;

use super::{Heading, PAGES, Page, anchor_of, without_markers};

/// The endings of English plurals and verb forms, longest first.
const ENDINGS: [&str; 6] = ["ies", "ied", "ing", "ed", "es", "s"];
/// The length of the shortest stem. A shorter one would be part of too many other words.
const STEM_MIN: usize = 4;

/// Searches for all words of `query`: in the headings, then in the text, and then in the references.
/// If no section has the words, their other forms count, so that `quarantined` finds "Quarantine".
pub(super) fn words(query: &str) -> Option<String> {
    let query = normalized(query);
    let words = Vec::from_iter(query.split(' '));
    let stems = Vec::from_iter(query.split(' ').map(stem_of));
    in_headings(&words)
        .or_else(|| in_text(&words))
        .or_else(|| in_headings(&stems))
        .or_else(|| in_text(&stems))
        .or_else(|| in_references(&stems))
}

/// Searches for the words of `query` in their order, with nothing between them.
pub(super) fn phrase(query: &str) -> Option<String> {
    let phrase = normalized(query);
    in_text(&[&phrase]).or_else(|| in_references(&[&phrase]))
}

fn in_headings(terms: &[&str]) -> Option<String> {
    sections(|_, heading| has_all(heading.text, terms))
}

fn in_text(terms: &[&str]) -> Option<String> {
    sections(|page, heading| has_all(&without_markers(page.own_text(heading)), terms))
}

fn sections(matches: impl Fn(&Page, &Heading<'_>) -> bool) -> Option<String> {
    let all = PAGES.iter().flat_map(|page| {
        let headings = page.headings().into_iter();
        headings.map(move |heading| (page, heading))
    });
    let found = Vec::from_iter(all.filter(|(page, heading)| matches(page, heading)));
    match &found[..] {
        [] => None,
        [(page, heading)] => Some(without_markers(page.text_from(heading))),
        _ => {
            let commands = found.iter().map(|(page, heading)| {
                format!("redlock docs {}#{}\n", page.name(), anchor_of(heading.text))
            });
            Some(commands.collect())
        }
    }
}

/// Searches the places to which the manual leaves single options, settings and alerts: the help of
/// the commands, and the pages without sections.
fn in_references(terms: &[&str]) -> Option<String> {
    let mut found = in_help(&crate::build_clap_command(), "redlock", terms);
    for page in PAGES {
        if page.headings().is_empty() && has_all(page.text, terms) {
            found.push(format!("redlock docs {}\n", page.name()));
        }
    }
    (!found.is_empty()).then(|| found.concat())
}

/// Searches the help of `command`, which a user calls as `invocation`, and of its subcommands.
fn in_help(command: &Command, invocation: &str, terms: &[&str]) -> Vec<String> {
    let mut found = Vec::new();
    let help = command.clone().render_long_help();
    if has_all(&format!("{invocation} {help}"), terms) {
        found.push(format!("{invocation} --help\n"));
    }
    for subcommand in command.get_subcommands().filter(|one| !one.is_hide_set()) {
        let invocation = format!("{invocation} {}", subcommand.get_name());
        found.extend(in_help(subcommand, &invocation, terms));
    }
    found
}

fn has_all(text: &str, terms: &[&str]) -> bool {
    let text = normalized(text);
    terms.iter().all(|term| text.contains(term))
}

/// Returns `text` in lower case, and with one space between its words.
fn normalized(text: &str) -> String {
    Vec::from_iter(text.to_lowercase().split_whitespace()).join(" ")
}

fn stem_of(word: &str) -> &str {
    let mut stems = ENDINGS.iter().filter_map(|end| word.strip_suffix(end));
    stems.find(|stem| stem.len() >= STEM_MIN).unwrap_or(word)
}
