//! Lists the pages that `redlock docs` embeds, and stops a build for a system other than Unix, with
//! one message.

use std::error::Error;
use std::fmt::Write as _;
use std::path::Path;
use std::{env, fs};

/// The pages outside of `docs/` to which pages and messages refer.
const OTHER_PAGES: [&str; 2] = ["CHANGELOG.md", "redlock.example.toml"];
/// The summary for the registry and the index, which repeat the README.
const REPEATS: [&str; 2] = ["crate-readme.md", "README.md"];
/// The extensions of the files in `docs/` that are not pictures.
const TEXT_EXTENSIONS: [&str; 3] = ["md", "yaml", "json"];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=build.rs");
    if env::var_os("CARGO_CFG_UNIX").is_none() {
        println!(
            "cargo::error=the tool `redlock` needs Unix, because it controls commands with signals and process groups. \
             On Windows, run it in WSL or in a Linux container. The library redlock-quorum supports Windows."
        );
        return Ok(());
    }
    let list = Path::new(&env::var("OUT_DIR")?).join("pages.rs");
    Ok(fs::write(list, list_pages()?)?)
}

/// Returns the source of a slice of all pages, in reading order.
fn list_pages() -> Result<String, Box<dyn Error>> {
    // The symbolic links in `manual/` bring the pages into the package. Git for Windows checks
    // them out as plain files.
    let has_links = Path::new("manual/docs").is_dir();
    let root = if has_links { "manual" } else { "../.." };
    println!("cargo::rerun-if-changed={root}/docs");
    let mut pages = Vec::new();
    for entry in fs::read_dir(Path::new(root).join("docs"))? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        let extension = name.rsplit('.').next().unwrap_or_default();
        let is_page = !name.starts_with('.') && !REPEATS.contains(&&*name);
        if is_page && TEXT_EXTENSIONS.contains(&extension) {
            pages.push(format!("docs/{name}"));
        }
    }
    pages.extend(OTHER_PAGES.map(String::from));
    // The table of pages ends the README. Files that it does not link come last.
    println!("cargo::rerun-if-changed={root}/README.md");
    let readme = fs::read_to_string(Path::new(root).join("README.md"))?;
    let position = |page: &str| readme.rfind(&format!("]({page})")).unwrap_or(usize::MAX);
    pages.sort_by_cached_key(|page| (position(page), page.clone()));
    pages.insert(0, "README.md".to_owned());
    let mut source = String::new();
    for page in &pages {
        let path = format!("/{root}/{page}");
        let text = format!("include_str!(concat!(env!(\"CARGO_MANIFEST_DIR\"), {path:?}))");
        writeln!(source, "Page {{ path: {page:?}, text: {text} }},")?;
    }
    Ok(format!("&[{source}]"))
}
