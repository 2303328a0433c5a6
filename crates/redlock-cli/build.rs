//! Lists the pages that `redlock docs` embeds, and stops a build for a system other than Unix, with
//! one message.

use std::error::Error;
use std::fmt::Write as _;
use std::path::Path;
use std::{env, fs};

/// The pages outside of `docs/` to which pages and messages refer.
const OTHER_PAGES: [&str; 3] = ["README.md", "CHANGELOG.md", "redlock.example.toml"];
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

/// Returns the source of a slice of all pages.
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
        if TEXT_EXTENSIONS.contains(&extension) && !name.starts_with('.') {
            pages.push(format!("docs/{name}"));
        }
    }
    pages.sort_unstable();
    let mut source = String::new();
    for page in OTHER_PAGES.map(String::from).iter().chain(&pages) {
        let path = format!("/{root}/{page}");
        let text = format!("include_str!(concat!(env!(\"CARGO_MANIFEST_DIR\"), {path:?}))");
        writeln!(source, "Page {{ path: {page:?}, text: {text} }},")?;
    }
    Ok(format!("&[{source}]"))
}
