//! The programs on the pages, as a reader pastes them: the dependencies of a page into the manifest of a new
//! package, and each program into a file of its own.

#![allow(clippy::unwrap_used, reason = "a test says what went wrong by failing")]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const CHECKOUT: &str = env!("CARGO_MANIFEST_DIR");

/// The bug: eleven of these programs lacked lines that only rustdoc sees, or dependencies.
#[test]
fn rust_code_blocks_of_the_docs_compile_in_a_new_package() {
    let packages = tempfile::tempdir().unwrap();
    let mut programs = 0;
    for page in pages() {
        let text = fs::read_to_string(&page).unwrap();
        if blocks(&text, "rust").is_empty() {
            continue;
        }
        let package = packages.path().join(page.file_stem().unwrap());
        let mut modules = String::new();
        for (number, program) in blocks(&text, "rust").iter().enumerate() {
            let hidden = program.lines().find(|line| line.starts_with("# "));
            assert_eq!(hidden, None, "{}: only rustdoc hides it", page.display());
            // This crate is no dependency of ours, so it is not available offline.
            if program.contains("use testcontainers_modules::") {
                continue;
            }
            if program.contains("#[tokio::test") {
                write(&package.join(format!("tests/p{number}.rs")), program);
            } else if program.contains("fn main") {
                write(&package.join(format!("src/bin/p{number}.rs")), program);
            } else {
                modules += &format!("pub mod p{number} {{\n{program}\n}}\n");
            }
            programs += 1;
        }
        write(&package.join("src/lib.rs"), &modules);
        write_manifest(&package, &dependencies_of(&text));
        cargo(&package, &["check", "--all-targets"]);
    }
    assert!(programs >= 8, "{programs}");
}

/// An example with this signature needs nothing but a client, so it can run on in-process nodes.
const RUNNABLE: &str = "(redlock: &Redlock) -> anyhow::Result<()>";

const RUNNER_DEPENDENCIES: &str = r#"[dependencies]
redlock-quorum = { git = "https://git.example.com/you/redlock-quorum", features = ["redis-rs", "testing"] }
anyhow = "1"
tokio = { version = "1", features = ["macros", "rt", "test-util"] }
"#;

/// Calls an example. Its client drains after 70 s of paused time, which ends a leader's loop.
const RUNNER: &str = "
#[tokio::test(start_paused = true)]
async fn runs() {
    let cluster = redlock_quorum::testing::InProcessCluster::new();
    let redlock = cluster.connect().await;
    let draining = redlock.clone();
    tokio::spawn(async move {
        tokio::time::sleep(std::time::Duration::from_secs(70)).await;
        draining.drain(std::time::Duration::from_secs(20)).await
    });
    EXAMPLE(&redlock).await.unwrap();
}
";

/// All examples share one package, because cargo would reuse its test program for a second one.
#[test]
fn doc_examples_that_need_only_clients_succeed() {
    let mut modules = Vec::new();
    for page in pages() {
        let text = fs::read_to_string(&page).unwrap();
        for program in blocks(&text, "rust") {
            let Some((before, _)) = program.split_once(RUNNABLE) else {
                continue;
            };
            let name = before.rsplit(' ').next().unwrap();
            let runner = RUNNER.replace("EXAMPLE", name);
            let number = modules.len();
            modules.push(format!("pub mod {name}_{number} {{\n{program}{runner}}}\n"));
        }
    }
    assert!(modules.len() >= 10, "{}", modules.len());
    let package = tempfile::tempdir().unwrap();
    write(&package.path().join("src/lib.rs"), &modules.concat());
    write_manifest(package.path(), RUNNER_DEPENDENCIES);
    cargo(package.path(), &["test", "--lib"]);
}

/// What the commands of the registry's readme add, with this checkout in place of the published crate.
const PUBLISHED_DEPENDENCIES: &str = r#"[dependencies]
redlock-quorum = { git = "https://git.example.com/you/redlock-quorum" }
tokio = { version = "1", features = ["macros", "rt-multi-thread"] }
"#;

/// The dependencies that a page lists. A page that lists none continues the guide.
fn dependencies_of(page: &str) -> String {
    if page.contains("cargo add redlock-quorum") {
        return PUBLISHED_DEPENDENCIES.to_owned();
    }
    let mut tables = blocks(page, "toml");
    tables.retain(|block| block.contains("dependencies]"));
    if tables.is_empty() {
        return dependencies_of(include_str!("../docs/guide.md"));
    }
    tables.join("\n")
}

fn write_manifest(package: &Path, dependencies: &str) {
    // A path, because a Git dependency would lack the changes that are not committed.
    let copy = r#"git = "https://git.example.com/you/redlock-quorum""#;
    let dependencies = dependencies.replace(copy, &format!("path = {CHECKOUT:?}"));
    let manifest = format!("[package]\nname = \"pasted\"\nedition = \"2024\"\n\n{dependencies}");
    write(&package.join("Cargo.toml"), &manifest);
    // Use the versions that are already downloaded.
    let lock_file = Path::new(CHECKOUT).join("Cargo.lock");
    fs::copy(lock_file, package.join("Cargo.lock")).unwrap();
}

/// README and documents.
fn pages() -> Vec<PathBuf> {
    let documents = fs::read_dir(Path::new(CHECKOUT).join("docs"))
        .unwrap()
        .map(|file| file.unwrap().path());
    let pages =
        documents.filter(|path| path.extension().is_some_and(|extension| extension == "md"));
    pages
        .chain([Path::new(CHECKOUT).join("README.md")])
        .collect()
}

/// A page's fenced code blocks of one language.
fn blocks<'a>(page: &'a str, kind: &str) -> Vec<&'a str> {
    let blocks = page
        .split("\n```")
        .skip(1)
        .step_by(2)
        .filter_map(|block| block.split_once('\n'));
    // A block also matches if rustdoc attributes follow `rust`.
    blocks
        .filter(|(first, _)| first.split(',').next() == Some(kind))
        .map(|(_, block)| block)
        .collect()
}

fn write(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
}

/// Runs cargo in a package. It must succeed without warnings, which would puzzle a reader too.
fn cargo(package: &Path, arguments: &[&str]) {
    let target = Path::new(env!("CARGO_TARGET_TMPDIR")).join("pasted");
    let output = Command::new(env!("CARGO"))
        .args(arguments)
        .args(["--quiet", "--offline"])
        .current_dir(package)
        .env("CARGO_TARGET_DIR", target)
        .env("CARGO_PROFILE_DEV_DEBUG", "false")
        .output()
        .unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && stderr.is_empty(),
        "{}: {stdout}{stderr}",
        package.display()
    );
}
