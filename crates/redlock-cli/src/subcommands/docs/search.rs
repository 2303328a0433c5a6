//! The search of `redlock docs`. It returns the only section that matches, or else a list of the
//! commands that print the matches, each with an excerpt. A term matches at the start of a word.

use std::cmp::Reverse;
use std::slice;

use clap::Command;

use super::{Heading, PAGES, Page, anchor_of, without_markers};

/// The endings of English plurals and verb forms, longest first.
const ENDINGS: [&str; 6] = ["ies", "ied", "ing", "ed", "es", "s"];
/// The length of the shortest stem. A shorter one would begin too many other words.
const STEM_MIN: usize = 4;
/// The most words of an excerpt, which then usually fits on one line of a terminal.
const EXCERPT_WORDS: usize = 12;

/// Searches the manual for all words of `query`, and then the help of the commands.
pub(super) fn words(query: &str) -> Option<String> {
    let query = normalized(query);
    in_sections(PAGES, &query).or_else(|| in_references(&stems_of(&query)))
}

/// Searches `page` for all `words`. A command can begin with the name of a page, as `nodes wait` does.
/// So unless a heading has the words, the whole `query` is first searched as a phrase on all pages.
pub(super) fn on_page(page: &Page, words: &str, query: &str) -> Option<String> {
    let pages = slice::from_ref(page);
    let words = normalized(words);
    let phrase = normalized(query);
    in_headings(pages, &Vec::from_iter(words.split(' ')))
        .or_else(|| in_text(PAGES, &[&phrase]))
        .or_else(|| in_sections(pages, &words))
        .or_else(|| in_plain_pages(pages, &stems_of(&words)).pop())
        .or_else(|| in_references(&[&phrase]))
}

/// Searches the headings, and then the text. If no section has the words, their other forms count, so
/// that `quarantined` finds "Quarantine".
fn in_sections(pages: &[Page], query: &str) -> Option<String> {
    let forms = [Vec::from_iter(query.split(' ')), stems_of(query)];
    let search = |terms: &Vec<_>| in_headings(pages, terms).or_else(|| in_text(pages, terms));
    forms.iter().find_map(search)
}

fn in_headings(pages: &[Page], terms: &[&str]) -> Option<String> {
    sections(pages, terms, |_, heading| heading.text.to_owned())
}

fn in_text(pages: &[Page], terms: &[&str]) -> Option<String> {
    sections(pages, terms, |page, heading| {
        without_markers(page.own_text(heading))
    })
}

/// Finds the sections whose `searched` part has all terms.
fn sections(
    pages: &[Page],
    terms: &[&str],
    searched: impl Fn(&Page, &Heading<'_>) -> String,
) -> Option<String> {
    let all = pages.iter().flat_map(|page| {
        let headings = page.headings().into_iter();
        headings.map(move |heading| (page, heading))
    });
    let found = all.filter(|(page, heading)| has_all(&searched(page, heading), terms));
    match &Vec::from_iter(found)[..] {
        [] => None,
        [(page, heading)] => Some(without_markers(page.text_from(heading))),
        found => {
            let hits = found.iter().map(|(page, heading)| {
                let command = format!("redlock docs {}#{}", page.name(), anchor_of(heading.text));
                format_hit(&command, &without_markers(page.own_text(heading)), terms)
            });
            Some(hits.collect())
        }
    }
}

/// Searches the places to which the manual leaves single options, settings and alerts: the help of
/// the commands, and the pages without sections.
fn in_references(terms: &[&str]) -> Option<String> {
    let mut found = in_help(&crate::build_clap_command(), "redlock", terms);
    found.extend(in_plain_pages(PAGES, terms));
    (!found.is_empty()).then(|| found.concat())
}

fn in_plain_pages(pages: &[Page], terms: &[&str]) -> Vec<String> {
    let plain = pages.iter().filter(|page| page.headings().is_empty());
    let found = plain.filter(|page| has_all(page.text, terms));
    found
        .map(|page| format_hit(&format!("redlock docs {}", page.name()), page.text, terms))
        .collect()
}

/// Searches the help of `command`, which a user calls as `invocation`, and of its subcommands.
fn in_help(command: &Command, invocation: &str, terms: &[&str]) -> Vec<String> {
    let mut found = Vec::new();
    let help = command.clone().render_long_help().to_string();
    if has_all(&format!("{invocation} {help}"), terms) {
        found.push(format_hit(&format!("{invocation} --help"), &help, terms));
    }
    for subcommand in command.get_subcommands().filter(|one| !one.is_hide_set()) {
        let invocation = format!("{invocation} {}", subcommand.get_name());
        found.extend(in_help(subcommand, &invocation, terms));
    }
    found
}

/// Formats the `command` that prints `text`, and an indented excerpt below it.
fn format_hit(command: &str, text: &str, terms: &[&str]) -> String {
    format!("{command}\n    {}\n", excerpt(text, terms))
}

/// Returns the first line that has the most words of `terms`, cut to the part around the first of them.
fn excerpt(text: &str, terms: &[&str]) -> String {
    let wanted = Vec::from_iter(terms.iter().flat_map(|term| term.split(' ')));
    let matches = |text: &str| wanted.iter().filter(|word| has_all(text, &[word])).count();
    let line = text.lines().min_by_key(|line| Reverse(matches(line)));
    let words = line.unwrap_or_default().trim_start_matches(['#', ' ']);
    let words = Vec::from_iter(words.split_whitespace());
    let first = words.iter().position(|word| matches(word) > 0);
    let end = (first.unwrap_or(0) + EXCERPT_WORDS / 2).max(EXCERPT_WORDS);
    let end = end.min(words.len());
    let start = end.saturating_sub(EXCERPT_WORDS);
    let before = if start > 0 { "... " } else { "" };
    let after = if end < words.len() { " ..." } else { "" };
    format!("{before}{}{after}", words[start..end].join(" "))
}

fn has_all(text: &str, terms: &[&str]) -> bool {
    let text = normalized(text);
    terms.iter().all(|term| {
        let mut starts = text.match_indices(term).map(|(at, _)| at);
        starts.any(|at| !is_inside_word(&text, at))
    })
}

fn is_inside_word(text: &str, offset: usize) -> bool {
    let (before, after) = text.split_at(offset);
    before.ends_with(char::is_alphanumeric) && after.starts_with(char::is_alphanumeric)
}

/// Returns `text` in lower case, and with one space between its words.
fn normalized(text: &str) -> String {
    Vec::from_iter(text.to_lowercase().split_whitespace()).join(" ")
}

fn stems_of(query: &str) -> Vec<&str> {
    query.split(' ').map(stem_of).collect()
}

fn stem_of(word: &str) -> &str {
    let mut stems = ENDINGS.iter().filter_map(|end| word.strip_suffix(end));
    stems.find(|stem| stem.len() >= STEM_MIN).unwrap_or(word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_term_matches_only_at_the_start_of_a_word() {
        for (text, term, is_found) in [
            ("EXECABORT", "abort", false),
            ("fencing in CI", "ci", true),
            ("fencing", "ci", false),
            ("Aborted", "abort", true),
            ("`node_timeout`", "timeout", true),
            ("redlock.toml", ".toml", true),
        ] {
            assert_eq!(has_all(text, &[term]), is_found, "{term} in {text}");
        }
    }

    #[test]
    fn an_excerpt_is_the_best_line_around_its_first_match() {
        let long = "a b c d e f g h i j quorum k l size m n o p q";
        let text = format!("## A quorum\n\n{long}\nsize");
        assert_eq!(excerpt(&text, &["quorum"]), "A quorum");
        let cut = "... e f g h i j quorum k l size m n ...";
        assert_eq!(excerpt(&text, &["quorum", "size"]), cut);
    }
}
