//! Checks the layering: which module may import which.

#![allow(clippy::unwrap_used, reason = "a test says what went wrong by failing")]

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// The parts of the library that each part may name. `client` and `lib` wire everything together. Other
/// crates see what users see, because they are other crates.
const ARROWS: &[(&str, &[&str])] = &[
    ("types", &[]),
    ("clock", &["types"]),
    ("error", &["protocol", "types"]),
    ("config", &["error", "protocol", "types"]),
    ("eligibility", &["error", "protocol", "types"]),
    (
        "node",
        &["counters", "eligibility", "error", "protocol", "types"],
    ),
    ("counters", &["error", "protocol", "types"]),
    (
        "group",
        &[
            "config",
            "counters",
            "eligibility",
            "error",
            "node",
            "protocol",
            "types",
        ],
    ),
    (
        "monitoring",
        &[
            "config",
            "eligibility",
            "error",
            "group",
            "node",
            "protocol",
            "types",
        ],
    ),
    ("wait", &["error", "group", "node", "protocol", "types"]),
    (
        "lease",
        &[
            "clock",
            "config",
            "counters",
            "eligibility",
            "error",
            "group",
            "node",
            "protocol",
            "types",
            "wait",
        ],
    ),
    (
        "acquire",
        &["config", "error", "lease", "protocol", "types", "wait"],
    ),
    (
        "tries",
        &[
            "acquire",
            "error",
            "group",
            "lease",
            "monitoring",
            "node",
            "protocol",
            "types",
            "wait",
        ],
    ),
    ("fenced", &["config", "error", "lock", "types"]),
    ("from_redis_rs", &["config", "error"]),
    (
        "lock",
        &[
            "acquire", "config", "counters", "error", "lease", "protocol", "tries", "types",
        ],
    ),
];

/// Names that only some parts may use. `node` and `clock` hide them; `fenced` and `from_redis_rs` are
/// the API for users of redis-rs.
const FOREIGN: &[(&str, &[&str])] = &[
    ("redis::", &["node", "fenced", "from_redis_rs"]),
    ("SysRng", &["clock"]),
    ("clock_gettime", &["clock"]),
];

#[test]
fn modules_import_only_allowed_layers() {
    let mut wrong = Vec::new();
    for file in sources(&source_dir()) {
        let part = part_of(&file);
        let Some((_, allowed)) = ARROWS.iter().find(|(known, _)| *known == part) else {
            continue;
        };
        if file.to_string_lossy().ends_with("tests.rs") {
            // Unit tests use the testing kit.
            continue;
        }
        for named in named_parts(without_tests(&fs::read_to_string(&file).unwrap())) {
            if named != part && !allowed.contains(&named.as_str()) {
                wrong.push(format!("{}: {part} must not name {named}", file.display()));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// The name after each such beginning of a path, or all names in the braces there.
fn named_after(code: &str, path: &str) -> BTreeSet<String> {
    let code = code_lines(code).collect::<Vec<_>>().join(" ");
    let is_outside = |c: char| !c.is_alphanumeric() && c != '_';
    let named = code
        .split(path)
        .skip(1)
        .map(|rest| match rest.strip_prefix('{') {
            Some(list) => list.split('}').next().unwrap(),
            None => rest.split(is_outside).next().unwrap(),
        });
    named
        .flat_map(|names| names.split(is_outside))
        .map(str::to_owned)
        .collect()
}

/// These modules name only `connection/`, the errors and the basic types. The tests of the
/// multiplexer may use the commands of locks.
#[test]
fn connection_multiplexer_and_transport_import_no_higher_modules() {
    let node = source_dir().join("node");
    for module in ["connection", "multiplexer", "transport"] {
        let files = match module {
            "multiplexer" => shipped_sources(&node.join(module)),
            _ => sources(&node.join(module)),
        };
        for file in files {
            let text = fs::read_to_string(&file).unwrap();
            let mut named = named_after(&text, "crate::node::");
            named.extend(named_parts(&text));
            named.retain(|name| !["connection", "error", "node", "types"].contains(&name.as_str()));
            assert!(named.is_empty(), "{}: {named:?}", file.display());
            // A relative path must not leave the module either.
            let depth = file.strip_prefix(&node).unwrap().iter().count();
            let way_out = "super::".repeat(depth - usize::from(file.ends_with("mod.rs")));
            let leaves = code_lines(without_tests(&text)).any(|line| line.contains(&way_out));
            assert!(!leaves, "{}: {way_out}", file.display());
        }
    }
}

#[test]
fn redis_rs_system_rng_and_system_clock_are_used_only_in_their_wrapper_modules() {
    for file in sources(&source_dir()) {
        let part = part_of(&file);
        let text = fs::read_to_string(&file).unwrap();
        for (word, homes) in FOREIGN {
            let is_named = code_lines(&text).any(|line| line.contains(word));
            assert!(
                homes.contains(&part.as_str()) || !is_named,
                "{}: only {homes:?} may name {word}",
                file.display()
            );
        }
    }
}

/// Of the library's crates, only the library itself uses redis-rs.
#[test]
fn only_the_library_depends_on_redis_rs() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    assert!(uses_redis_rs(root), "the check can fail");
    for member in fs::read_dir(root.join("crates")).unwrap() {
        let member = member.unwrap().path();
        assert!(!uses_redis_rs(&member), "{}", member.display());
    }
}

fn uses_redis_rs(package: &Path) -> bool {
    let manifest = fs::read_to_string(package.join("Cargo.toml")).unwrap();
    let mut names = manifest.lines().map(|line| line.split(['.', ' ']).next());
    names.any(|name| name == Some("redis"))
}

/// The compiler keeps tokio out of `redlock-proto`, but not the standard library.
#[test]
fn the_protocol_has_no_shared_state_and_no_io() {
    let impure = [
        "Mutex",
        "RwLock",
        "Atomic",
        "Cell<",
        "OnceLock",
        "static mut",
        "async ",
        "Instant",
        "SystemTime",
        "std::env",
        "std::fs",
        "std::io",
        "std::net",
        "std::thread",
    ];
    for file in sources(&source_dir().join("../crates/redlock-proto/src")) {
        let text = fs::read_to_string(&file).unwrap();
        let is_test = file.to_string_lossy().ends_with("tests.rs")
            || file.iter().any(|name| name == "models");
        for line in code_lines(without_tests(&text)).filter(|_| !is_test) {
            let word = impure.iter().find(|word| line.contains(**word));
            assert_eq!(word, None, "{}: {line}", file.display());
        }
    }
}

/// Exclusion must not depend on the rules of waiting. The crate's root re-exports them, which would hide
/// such an import.
#[test]
fn the_rules_of_exclusion_use_nothing_of_waiting() {
    let protocol = source_dir().join("../crates/redlock-proto/src");
    let root = fs::read_to_string(protocol.join("lib.rs")).unwrap();
    let exports = root.split(';').filter(|it| it.contains("use wait::"));
    let exports = exports.flat_map(|it| words(it.rsplit("::").next().unwrap()));
    let forbidden: BTreeSet<_> = exports.chain(["wait", "*"]).collect();
    let finds = |code: &str| {
        let code = code_lines(without_tests(code))
            .collect::<Vec<_>>()
            .join(" ");
        let paths = ["crate::", "super::super::"].map(|root| code.split(root).skip(1));
        paths.into_iter().flatten().any(|rest| {
            let count = if rest.starts_with('{') { usize::MAX } else { 1 };
            let path = rest.split(';').next().unwrap();
            words(path).take(count).any(|word| forbidden.contains(word))
        })
    };
    assert!(finds("use crate::{types::{Ttl}, WaitStep};") && finds("crate::wait::head::X"));
    for module in ["lease", "votes", "eligibility", "types"] {
        let mut files = sources(&protocol.join(module));
        files.retain(|file| !file.to_string_lossy().ends_with("tests.rs"));
        for file in files {
            let code = fs::read_to_string(&file).unwrap();
            assert!(!finds(&code), "{}", file.display());
        }
    }
}

/// The identifiers and globs of a path or a list of paths.
fn words(code: &str) -> impl Iterator<Item = &str> {
    let words = code.split(|c: char| !c.is_alphanumeric() && !"_*".contains(c));
    words.filter(|word| !word.is_empty())
}

#[test]
fn import_scanner_finds_crate_paths_and_ignores_comments() {
    assert_eq!(
        named_parts("use crate::{node::Node, types::Ttl};\nuse crate::lock::Guard;"),
        ["{node", "lock"]
    );
    let comment = named_parts("// crate::node is not named in a comment");
    assert!(comment.is_empty());
}

/// The parts named after `crate::` in code. A list in braces is not taken apart: it has the name of no part, so that the
/// checks refuse it.
fn named_parts(text: &str) -> Vec<String> {
    let mut parts = Vec::new();
    for line in code_lines(text) {
        for named in line.split("crate::").skip(1) {
            let is_of_a_part = |c: &char| c.is_ascii_lowercase() || "_{".contains(*c);
            let part: String = named.chars().take_while(is_of_a_part).collect();
            // Re-exports at the root are types, which begin with a capital.
            if !part.is_empty() {
                parts.push(part);
            }
        }
    }
    parts
}

/// The text before the module of unit tests, which ends a file.
fn without_tests(text: &str) -> &str {
    text.split("\nmod tests {\n").next().unwrap()
}

fn code_lines(text: &str) -> impl Iterator<Item = &str> {
    text.lines()
        .filter(|line| !line.trim_start().starts_with("//"))
}

/// The first name below `src/`.
fn part_of(file: &Path) -> String {
    let inside = file.strip_prefix(source_dir()).unwrap();
    let first = inside.iter().next().unwrap().to_string_lossy();
    first.trim_end_matches(".rs").to_owned()
}

fn source_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src")
}

/// The sources without the tests.
fn shipped_sources(directory: &Path) -> Vec<PathBuf> {
    let mut files = sources(directory);
    files.retain(|file| !file.to_string_lossy().ends_with("tests.rs"));
    files.retain(|file| part_of(file) != "verification");
    files
}

fn sources(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files.extend(sources(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
    files
}
