//! The verdicts of `scripts/deep.sh`, in a copy whose parts only run a script of the test.

#![cfg(unix)]

use std::fs;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

/// One part for each class of inputs, and named after it.
const PARTS: [&str; 3] = ["proto", "code", "pages"];

struct Checkout(TempDir);

impl Checkout {
    fn new() -> Self {
        Self::with_parts(
            &PARTS
                .map(|part| format!("{part} 1 {part} sh part.sh\n"))
                .concat(),
        )
    }

    fn with_parts(parts: &str) -> Self {
        let checkout = Self(tempfile::tempdir().unwrap());
        let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("scripts");
        let deep = fs::read_to_string(scripts.join("deep.sh")).unwrap();
        let (head, rest) = deep.split_once("<<'END'\n").unwrap();
        let (_, tail) = rest.split_once("END\n").unwrap();
        let deep = format!("{head}<<'END'\n{parts}END\n{tail}");
        checkout.write("scripts/deep.sh", &deep);
        let timeout = fs::read_to_string(scripts.join("timeout.pl")).unwrap();
        checkout.write("scripts/timeout.pl", &timeout);
        checkout.write(".gitignore", "/target");
        checkout.write("part.sh", "true");
        checkout.run("git init");
        checkout
    }

    fn write(&self, file: &str, text: &str) {
        let path = self.0.path().join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    /// Returns whether the command has succeeded, and its output.
    fn run(&self, command: &str) -> (bool, String) {
        let mut shell = Command::new("sh");
        shell.args(["-c", command]).current_dir(self.0.path());
        // Git sets the last two for its hooks.
        for variable in ["CARGO_TARGET_DIR", "GIT_DIR", "GIT_INDEX_FILE"] {
            shell.env_remove(variable);
        }
        let output = shell.output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        (output.status.success(), text)
    }
}

fn parts_that_ran(output: &str) -> Vec<&'static str> {
    let mut ran = PARTS.to_vec();
    ran.retain(|part| output.contains(&format!("deep: {part}: ")));
    ran
}

/// The bug: the tool's exit code for "no quorum", 69, also meant that a part lacked a program, and
/// such a part did not fail the run.
#[test]
fn the_run_succeeds_only_if_its_part_has_passed() {
    let checkout = Checkout::new();
    for (code, verdict) in [(0, "passed"), (69, "FAILED"), (99, "NOT RUN")] {
        checkout.write("part.sh", &format!("exit {code}"));
        let (has_passed, table) = checkout.run("sh scripts/deep.sh code");
        assert!(table.contains(verdict), "{table}");
        assert_eq!(has_passed, code == 0, "{table}");
    }
}

#[test]
fn a_part_runs_again_only_after_a_change_of_its_inputs() {
    let checkout = Checkout::new();
    checkout.run("sh scripts/deep.sh");
    for (changed, expected) in [
        ("CHANGELOG.md", &PARTS[3..]),
        ("docs/guide.md", &PARTS[2..]),
        ("src/lib.rs", &PARTS[1..]),
        ("crates/redlock-proto/src/lib.rs", &PARTS[..]),
    ] {
        checkout.write(changed, "new");
        let (has_passed, output) = checkout.run("sh scripts/deep.sh");
        assert!(has_passed, "{output}");
        assert_eq!(parts_that_ran(&output), expected, "{changed}");
        // Staging a file does not change it.
        checkout.run("git add .");
    }
}

#[test]
fn a_release_skips_a_part_only_if_its_inputs_are_those_of_the_last_release() {
    let lock_file = |version, sum| format!("version = \"{version}\"\n\nchecksum = \"{sum}\"\n");
    for (changed, text, expected) in [
        ("Cargo.lock", lock_file("0.2.0", "a"), &PARTS[3..]),
        ("docs/guide.md", "new".into(), &PARTS[2..]),
        ("src/lib.rs", "new".into(), &PARTS[1..]),
        ("Cargo.lock", lock_file("0.2.0", "b"), &PARTS[..]),
    ] {
        let checkout = Checkout::new();
        checkout.write("Cargo.lock", &lock_file("0.1.0", "a"));
        checkout.run("git add .");
        checkout.write(changed, &text);
        let (has_passed, output) = checkout.run("sh scripts/deep.sh --release $(git write-tree)");
        assert!(has_passed, "{output}");
        assert_eq!(parts_that_ran(&output), expected, "{changed}");
        assert_eq!(output.contains("skipped"), expected != PARTS, "{output}");
    }
}

#[test]
fn only_a_release_runs_the_parts_that_write_files() {
    let checkout = Checkout::with_parts("api 1 today touch recorded\ncode 1 code true\n");
    let recorded = checkout.0.path().join("recorded");
    assert!(checkout.run("sh scripts/deep.sh").0 && !recorded.exists());
    checkout.run("sh scripts/deep.sh --release $(git write-tree)");
    assert!(recorded.exists());
}

#[test]
fn a_failure_names_the_seed_that_repeats_it() {
    let checkout = Checkout::new();
    checkout.write("part.sh", "echo seeds $PROPTEST_RNG_SEED $SIM_FROM; false");
    let (_, first) = checkout.run("sh scripts/deep.sh code");
    let (_, rest) = first.split_once("PARTS=code DEEP_SEED=").unwrap();
    let seed = rest.lines().next().unwrap();
    let (_, second) = checkout.run(&format!("DEEP_SEED={seed} sh scripts/deep.sh code"));
    for output in [&first, &second] {
        assert!(output.contains(&format!("seeds {seed} {seed}")), "{output}");
    }
}

/// Each part blocks until the other has opened the pipe.
#[test]
fn a_waiting_part_runs_beside_a_search_and_can_fail_the_run() {
    let parts = "recovery 1 code cat pipe; exit 3\nsimulation 1 code echo >pipe\n";
    let (has_passed, output) = Checkout::with_parts(parts).run("mkfifo pipe && sh scripts/deep.sh");
    let (_, table) = output.split_once("verdict").unwrap();
    assert!(
        table.contains("FAILED (3)") && table.contains("passed"),
        "{output}"
    );
    assert!(!has_passed);
}
