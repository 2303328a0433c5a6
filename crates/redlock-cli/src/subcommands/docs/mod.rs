//! `redlock docs`: prints and searches the manual, which is embedded at build time.

mod search;

use redlock_console::output::{self, Medium, Table, plain};
use redlock_console::{Exit, Failure, Report};

/// All pages, as `build.rs` has listed them.
const PAGES: &[Page] = include!(concat!(env!("OUT_DIR"), "/pages.rs"));

/// The built-in scenarios of `redlock chaos`, which the manual tells its readers to copy.
#[cfg(feature = "lab")]
const SCENARIOS: &[(&str, &str)] = &redlock_lab::BUILT_IN_SCENARIOS;
#[cfg(not(feature = "lab"))]
const SCENARIOS: &[(&str, &str)] = &[];

/// Read or search the manual
#[derive(Debug, clap::Args)]
#[command(after_long_help = "\
Examples:
  redlock docs                               # list the pages
  redlock docs quarantine                    # search the manual
  redlock docs --kept-lock                   # search for an option
  redlock docs operations | less             # a page
  redlock docs operations restart            # a section
  redlock docs guide shutdown                # search a page
  redlock docs docs/operations.md \"Restart\"  # as a message spells it
  redlock docs docs/nodes.md#persistence
  redlock docs service > service.toml        # a chaos scenario")]
pub(crate) struct Args {
    /// The page or built-in scenario, by its name or its path. Words that name neither are searched
    /// for. Without them, the pages are listed.
    #[arg(value_name = "PAGE|WORD", allow_hyphen_values = true)]
    page: Option<String>,
    /// The heading of a section, which is printed with its subsections. Other words are searched for
    /// on the page.
    #[arg(allow_hyphen_values = true)]
    section: Option<String>,
    /// Further words. A list that allowed hyphens would take every later option as a word.
    #[arg(hide = true)]
    words: Vec<String>,
}

pub(crate) fn run(args: &Args, report: Report) -> Result<Exit, Failure> {
    let Some(reference) = &args.page else {
        output::print(&list_pages())?;
        return Ok(Exit::SUCCESS);
    };
    let heading = [args.section.as_slice(), &args.words].concat().join(" ");
    match find(reference, &heading) {
        Ok(text) => output::print(&text).map(|()| Exit::SUCCESS),
        Err(choices) => {
            report.notice(choices);
            Ok(Exit::USAGE)
        }
    }
}

fn list_pages() -> String {
    let mut table = Table::new(&["PAGE", "TITLE"]);
    for page in PAGES {
        table.row(vec![plain(page.name()), plain(&page.title())]);
    }
    table.render(Medium::of_stdout())
}

/// Returns a page, or its section if `reference` or `heading` names one; otherwise a scenario, or the
/// result of a search.
///
/// # Errors
///
/// A message that lists the pages, or the sections of the page.
fn find(reference: &str, heading: &str) -> Result<String, String> {
    let (path, rest) = reference
        .split_once(['#', ',', ' '])
        .unwrap_or((reference, ""));
    let words = format!("{rest} {heading}");
    let anchor = anchor_of(&words);
    // A reference that is pasted from a message can end with the punctuation of its sentence.
    let path = path.trim_end_matches(['.', ';', ':', ')']).to_lowercase();
    let query = format!("{reference} {heading}");
    let mut pages = PAGES.iter();
    let Some(page) = pages.find(|page| page.name().eq_ignore_ascii_case(name_of(&path))) else {
        let scenario = find_scenario(name_of(&path)).filter(|_| anchor.is_empty());
        let found = scenario.map(str::to_owned);
        let found = found.or_else(|| search::words(&query));
        return found.ok_or_else(list_choices);
    };
    if anchor.is_empty() {
        return Ok(without_markers(page.text));
    }
    // A link has both an anchor and a heading.
    let found = page.section(&anchor).or_else(|| page.section(rest));
    // With an option, as in `run --wait`, the name is that of a command.
    let found = found.map(without_markers).or_else(|| {
        if query.contains(" -") {
            search::words(&query)
        } else {
            search::on_page(page, &words, &query)
        }
    });
    found.ok_or_else(|| {
        let name = page.name();
        let headings = page.headings();
        let headings = headings.iter().map(|heading| heading.text);
        list(
            &format!("{name} has no such section, and none with these words; it has:"),
            headings,
        )
    })
}

/// Returns the built-in scenario with this name or file name.
fn find_scenario(file: &str) -> Option<&'static str> {
    let wanted = file.trim_suffix(".toml");
    let found = SCENARIOS.iter().find(|(name, _)| *name == wanted);
    found.map(|(_, text)| *text)
}

/// Removes the comments by which tests and scripts find their blocks.
fn without_markers(text: &str) -> String {
    let is_marker = |line: &str| line.trim().starts_with("<!--") && line.trim().ends_with("-->");
    let lines = text.split_inclusive('\n');
    lines.filter(|line| !is_marker(line)).collect()
}

fn list_choices() -> String {
    let pages = PAGES.iter().map(Page::name);
    let mut choices = list(
        "no such page, and no section has these words; the pages are:",
        pages,
    );
    if !SCENARIOS.is_empty() {
        let names = SCENARIOS.iter().map(|(name, _)| *name);
        choices += &list("\nThe built-in scenarios are:", names);
    }
    choices
}

fn list<'a>(introduction: &str, items: impl Iterator<Item = &'a str>) -> String {
    let lines = items.flat_map(|item| ["\n  ", item]);
    [introduction].into_iter().chain(lines).collect()
}

/// A text file of the manual.
struct Page {
    /// The path in the repository.
    path: &'static str,
    text: &'static str,
}

impl Page {
    fn name(&self) -> &'static str {
        name_of(self.path)
    }

    /// Returns the first heading, the first sentence of the leading comment, or a dashboard's title.
    fn title(&self) -> String {
        if let Ok(json) = serde_json::from_str::<serde_json::Value>(self.text) {
            return format!("Grafana dashboard {}", json["title"]);
        }
        let line = self.text.lines().next().unwrap_or_default();
        let sentence = line.split(". ").next().unwrap_or(line);
        sentence.trim_matches(['#', ' ', '.']).to_owned()
    }

    /// Returns the section with this heading or anchor.
    fn section(&self, wanted: &str) -> Option<&'static str> {
        section(self.text, &self.headings(), wanted)
    }

    /// Returns the section that begins with `heading`, which need not be the first of its name.
    fn text_from(&self, heading: &Heading<'_>) -> &'static str {
        let rest = &self.text[heading.offset..];
        section(rest, &headings_of(rest), heading.text).unwrap_or(rest)
    }

    /// Returns the text of a section without its subsections.
    fn own_text(&self, heading: &Heading<'_>) -> &'static str {
        let rest = &self.text[heading.offset..];
        &rest[..headings_of(rest)
            .get(1)
            .map_or(rest.len(), |next| next.offset)]
    }

    fn headings(&self) -> Vec<Heading<'static>> {
        if self.path.ends_with(".md") {
            headings_of(self.text)
        } else {
            Vec::new()
        }
    }
}

/// Returns a page's file name without `.md`. Other extensions stay, because `kubernetes.yaml` is
/// not the page `kubernetes`.
fn name_of(path: &str) -> &str {
    let file = path.rsplit('/').next().unwrap_or(path);
    file.trim_suffix(".md")
}

struct Heading<'a> {
    /// The number of `#` characters.
    level: usize,
    text: &'a str,
    /// Where the heading's line begins in the page.
    offset: usize,
}

fn headings_of(markdown: &str) -> Vec<Heading<'_>> {
    let mut headings = Vec::new();
    let mut is_in_code = false;
    let mut offset = 0;
    for line in markdown.split_inclusive('\n') {
        let text = line.trim_start_matches('#');
        let level = line.len() - text.len();
        if line.trim_start().starts_with("```") {
            is_in_code = !is_in_code;
        } else if !is_in_code && level > 0 && text.starts_with(' ') {
            let text = text.trim();
            headings.push(Heading {
                level,
                text,
                offset,
            });
        }
        offset += line.len();
    }
    headings
}

/// Returns the first section with this heading or anchor, including its subsections.
fn section<'a>(page: &'a str, headings: &[Heading<'_>], wanted: &str) -> Option<&'a str> {
    let wanted = anchor_of(wanted);
    let mut headings = headings.iter();
    let start = headings.find(|heading| anchor_of(heading.text) == wanted)?;
    let next = headings.find(|heading| heading.level <= start.level);
    Some(&page[start.offset..next.map_or(page.len(), |next| next.offset)])
}

/// Returns the name by which links lead to a heading, which a terminal may have wrapped.
fn anchor_of(heading: &str) -> String {
    let mut anchor = Vec::from_iter(heading.to_lowercase().split_whitespace()).join("-");
    anchor.retain(|c| c.is_alphanumeric() || "-_".contains(c));
    anchor
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_section_has_its_subsections_and_code_and_is_the_first_of_its_name() {
        let first = "## Stop it\n```sh\n# comment\n```\n### Below\ntext\n";
        let page = format!("# Title\n{first}## Next\n## Stop it\n## Last, `really`\nend\n");
        let headings = headings_of(&page);
        for (wanted, expected) in [
            ("STOP IT", Some(first)),
            ("stop-it", Some(first)),
            ("Stop\n    it", Some(first)),
            ("Below", Some("### Below\ntext\n")),
            ("last-really", Some("## Last, `really`\nend\n")),
            ("title", Some(&page)),
            ("comment", None),
            ("stop", None),
        ] {
            assert_eq!(section(&page, &headings, wanted), expected, "{wanted}");
        }
    }

    #[test]
    fn a_reference_is_found_however_a_message_or_a_page_spells_it() {
        let restart = find("operations", "restart").unwrap();
        assert!(restart.starts_with("## Restart\n"), "{restart}");
        for (reference, heading) in [
            ("docs/operations.md", "Restart"),
            ("docs/operations.md,", "Restart."),
            ("docs/operations.md, \"Restart\"", ""),
            ("docs/operations.md).", "Restart"),
            ("docs/operations.md \"Restart\"", ""),
            ("docs/operations.md#restart", "Restart"),
            ("operations, ", "Restart"),
            ("docs/operations.md#restart.", ""),
            ("../docs/OPERATIONS.MD#Restart", ""),
        ] {
            assert_eq!(
                find(reference, heading).as_ref(),
                Ok(&restart),
                "{reference}"
            );
        }
    }

    #[test]
    fn a_search_prints_the_section_that_has_the_words() {
        let page = Page {
            path: "CHANGELOG.md",
            text: "## Fixed\nfirst\n## Fixed\nsecond\n### Below\n## Next\n",
        };
        let second = page.text_from(&page.headings()[1]);
        assert_eq!(second, "## Fixed\nsecond\n### Below\n");
    }

    #[test]
    fn each_page_has_a_title_and_a_name_that_selects_it() {
        for page in PAGES {
            let text = without_markers(page.text);
            assert_eq!(find(page.name(), ""), Ok(text), "{}", page.path);
            assert!((5..60).contains(&page.title().len()), "{}", page.title());
        }
    }
}
