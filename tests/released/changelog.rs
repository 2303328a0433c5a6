//! The rule by which the changelog covers a change of the public API.
//!
//! The newest section must name the item in backticks: as `Type`, `Type::member`, `module::function` or
//! `Trait for Type`. More of the path may precede a name. The name of an item that is gone altogether also covers its
//! members and its implementations.

use std::collections::BTreeSet;

/// The newest section of the changelog, and the paths that today's API still has.
pub(crate) struct Changelog<'a> {
    section: &'a str,
    paths: BTreeSet<String>,
}

impl<'a> Changelog<'a> {
    pub(crate) fn new(text: &'a str, today: &BTreeSet<String>) -> Self {
        Self {
            section: text.split("\n## ").nth(1).unwrap(),
            paths: today.iter().flat_map(|item| paths(item)).collect(),
        }
    }

    /// Whether the section covers this line of the list of items.
    pub(crate) fn covers(&self, item: &str) -> bool {
        let paths = paths(item);
        if !item.starts_with("impl") {
            let Some(path) = paths.first() else {
                return false;
            };
            let mut parents = path.match_indices("::").map(|(at, _)| &path[..at]);
            return self.names(path) || parents.any(|parent| self.names_as_gone(parent));
        }
        if !item.contains(" for ") {
            // The head of an inherent `impl` block, whose members have lines of their own.
            return true;
        }
        let head = without_generics(item);
        let words = head.split(' ').skip(1);
        let words: Vec<&str> = words.filter_map(|word| word.rsplit("::").next()).collect();
        let name = words.join(" ");
        self.quotes(&name) || paths.iter().any(|path| self.names_as_gone(path))
    }

    fn names_as_gone(&self, path: &str) -> bool {
        !self.paths.contains(path) && self.names(path)
    }

    fn names(&self, path: &str) -> bool {
        let segments: Vec<&str> = path.split("::").collect();
        let of_type = segments
            .iter()
            .position(|segment| segment.starts_with(char::is_uppercase));
        let shortest = of_type.unwrap_or(segments.len().saturating_sub(2));
        (0..=shortest).any(|start| self.quotes(&segments[start..].join("::")))
    }

    fn quotes(&self, name: &str) -> bool {
        self.section.contains(&format!("`{name}`"))
    }
}

/// The paths in a line, outside of its generics. The first is that of the item or of the trait.
fn paths(item: &str) -> Vec<String> {
    let text = without_generics(item);
    let words = text.split(|sign: char| !sign.is_alphanumeric() && !"_:".contains(sign));
    let words = words.map(|word| word.trim_end_matches(':'));
    words
        .filter(|word| word.contains("::"))
        .map(str::to_owned)
        .collect()
}

/// A line without its `where` clause, and without anything in angle brackets.
fn without_generics(item: &str) -> String {
    let mut depth = 0;
    let mut text = item.split(" where ").next().unwrap().replace("->", "");
    text.retain(|sign| {
        depth += i32::from(sign == '<');
        let is_outside = depth == 0;
        depth -= i32::from(sign == '>');
        is_outside
    });
    text
}

#[test]
fn only_a_name_in_the_newest_section_covers_an_item() {
    let today = ["pub struct lib::Guard", "impl core::Clone for lib::Mutex"];
    let today = today.map(str::to_owned).into();
    let method = "pub fn lib::Guard<T>::check(&self) -> lib::Gone";
    let clone = "impl<T> core::Clone for lib::Guard<T> where T: core::Clone";
    for (item, section, is_covered) in [
        (method, "`Guard::check`", true),
        (method, "Guard::check, `check`, `Guard`, `Gone`", false),
        (method, "\n## 0.1\n`Guard::check`", false),
        ("pub lib::error::Gone::Variant::field: u8", "`Gone`", true),
        ("pub struct lib::history::Loss", "`history::Loss`", true),
        ("pub struct lib::Loss", "`history::Loss`", false),
        ("pub fn lib::history::check()", "`history::check`", true),
        ("pub fn lib::history::check()", "`check`", false),
        (clone, "`Clone for Guard`", true),
        (clone, "`Clone`, `Guard`", false),
        ("impl core::Clone for lib::Gone", "`Gone`", true),
        ("impl lib::Gone for lib::Guard", "`Gone`", true),
    ] {
        let text = format!("# Changelog\n## 0.2\n{section}");
        let changelog = Changelog::new(&text, &today);
        assert_eq!(changelog.covers(item), is_covered, "{item}: {section}");
    }
}
