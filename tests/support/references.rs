//! The references of source files to the manual.

use std::fs;
use std::path::{Path, PathBuf};

/// The pages that a source names, each with the name by which links lead to its heading.
pub(crate) fn references_of(source: &str) -> Vec<String> {
    let without_marks = source.lines().map(|line| {
        let line = line.trim().trim_start_matches(['/', '!', '#']);
        line.trim_end_matches('\\').trim()
    });
    let text = without_marks
        .collect::<Vec<_>>()
        .join(" ")
        .replace("\\\"", "\"");
    let mut references = Vec::new();
    for (end, _) in text.match_indices(".md") {
        let is_of_a_path = |c: char| c.is_ascii_alphanumeric() || "/.-_".contains(c);
        let before = text[..end].trim_end_matches(is_of_a_path).len();
        let path = text[before..end].trim_start_matches(['.', '/']);
        // The preceding text is the path to the project.
        let page = path.rfind("docs/").map_or(path, |at| &path[at..]);
        let behind = text[end + ".md".len()..].trim_start_matches('`');
        if page.is_empty() {
            continue;
        }
        let mut reference = format!("{page}.md");
        if behind.starts_with('#') {
            reference += leading_anchor(behind);
        } else if let Some(heading) = behind.strip_prefix(", \"") {
            let heading = heading.split('"').next().unwrap();
            reference += &format!("#{}", anchor_of(heading));
        }
        references.push(reference);
    }
    references.extend(text.split("manual::").skip(1).filter_map(manual_reference));
    references
}

/// The page and heading of a rustdoc link, from the text after `manual::`. Rustdoc itself checks only
/// that the module exists.
fn manual_reference(text: &str) -> Option<String> {
    let module = word(text);
    let anchor = leading_anchor(&text[module.len()..]);
    let page = module.replace('_', "-");
    anchor
        .starts_with('#')
        .then(|| format!("docs/{page}.md{anchor}"))
}

/// The `#heading` at the beginning.
fn leading_anchor(text: &str) -> &str {
    let is_other = |c: char| !c.is_ascii_alphanumeric() && !"#-_".contains(c);
    text.split(is_other).next().unwrap()
}

/// The name by which links lead to a heading, as GitHub makes it.
pub(crate) fn anchor_of(heading: &str) -> String {
    let text = heading.trim_start_matches('#').trim().to_lowercase();
    text.replace(' ', "-")
        .chars()
        .filter(|c| c.is_alphanumeric() || "-_".contains(*c))
        .collect()
}

/// The letters, digits and underscores at the beginning.
pub(crate) fn word(text: &str) -> &str {
    let is_other = |c: char| !c.is_ascii_alphanumeric() && c != '_';
    text.split(is_other).next().unwrap()
}

/// The files with this extension below a directory, except generated ones and symbolic links.
pub(crate) fn files(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_symlink() {
            continue;
        }
        if path.is_dir() {
            let name = path.file_name().unwrap().to_string_lossy();
            if name != "target" && !name.starts_with('.') {
                files.extend(self::files(&path, extension));
            }
        } else if path.extension().is_some_and(|found| found == extension) {
            files.push(path);
        }
    }
    files
}
