//! The verdicts of `scripts/deep.sh`, in a copy whose parts only run a script of the test.

#![cfg(unix)]

use std::fs;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const DEEP: &str = include_str!("../scripts/deep.sh");

/// Returns the script before its table of parts, the table, and the rest.
fn pieces() -> [&'static str; 3] {
    let (head, rest) = DEEP.split_once("<<'END'\n").unwrap();
    let (parts, tail) = rest.split_once("END\n").unwrap();
    [head, parts, tail]
}

struct Checkout(TempDir);

impl Checkout {
    /// A checkout with one part, `code`, which runs `part.sh`.
    fn new() -> Self {
        Self::with_parts("code 1 .gitignore sh part.sh\n")
    }

    fn with_parts(parts: &str) -> Self {
        let checkout = Self(tempfile::tempdir().unwrap());
        let [head, _, tail] = pieces();
        let deep = format!("{head}<<'END'\n{parts}END\n{tail}");
        checkout.write("scripts/deep.sh", &deep);
        checkout.write("scripts/timeout.pl", include_str!("../scripts/timeout.pl"));
        checkout.write(".gitignore", "/target");
        checkout.write("tests/passes.txt", "");
        checkout.write("part.sh", "true");
        checkout.run("git init");
        checkout
    }

    /// Returns the names of the stale parts, separated by spaces.
    fn stale(&self) -> String {
        let (is_fresh, list) = self.run("sh scripts/deep.sh --stale 2>&1");
        assert_eq!(is_fresh, list.is_empty(), "{list}");
        let names = list.lines().map(|line| line.split(' ').next().unwrap());
        names.collect::<Vec<_>>().join(" ")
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

/// The tool's own exit codes, such as 69, must not be taken for a missing program.
#[test]
fn only_a_part_that_has_passed_lets_the_run_succeed_and_leaves_a_pass() {
    let checkout = Checkout::new();
    for (code, verdict) in [
        (0, "passed"),
        (69, "FAILED"),
        (0, "passed"),
        (99, "NOT RUN"),
    ] {
        checkout.write("part.sh", &format!("exit {code}"));
        let (has_passed, table) = checkout.run("sh scripts/deep.sh code");
        assert!(table.contains(verdict), "{table}");
        assert_eq!(has_passed, code == 0, "{table}");
        assert_eq!(checkout.stale().is_empty(), code == 0, "{table}");
    }
}

/// The real parts and inputs, in a checkout that has our files' names.
#[test]
fn a_change_makes_stale_the_parts_that_depend_on_it() {
    let parts = pieces()[1].lines().map(|part| {
        let fields: Vec<_> = part.split_whitespace().take(3).collect();
        fields.join(" ") + " true\n"
    });
    let checkout = Checkout::with_parts(&parts.collect::<String>());
    let (_, files) = checkout.run(&format!("git -C '{ROOT}' ls-files"));
    for file in files.lines() {
        let is_file = Path::new(ROOT).join(file).is_file();
        if is_file && !checkout.0.path().join(file).exists() {
            checkout.write(file, "");
        }
    }
    assert!(checkout.run("sh scripts/deep.sh").0);
    let library = "simulation schedules recovery maintenance released matrix docker package deny \
        stores fork features lowest peers fuzz serve shop platforms image properties planted bench \
        counts turns sim-bugs histories";
    for (changed, expected) in [
        ("docs/fencing.md", "package deny stores features"),
        ("crates/redlock-proto/src/wait/state.rs", library),
        (
            "crates/redlock-proto/src/eligibility/state.rs",
            &format!("{library} model mutants matrix-rest"),
        ),
        (
            "crates/redlock-proto/src/votes/quorum/tests.rs",
            "package deny properties mutants",
        ),
    ] {
        checkout.write(changed, "new");
        assert_eq!(checkout.stale(), expected, "{changed}");
        checkout.write(changed, "");
    }
}

#[test]
fn a_pass_outlasts_a_new_version_a_commit_and_what_the_checks_write() {
    let checkout = Checkout::with_parts("all 1 . true\n");
    let write_version = |version: &str, checksum: &str| {
        let package = format!("version = \"{version}\"\n");
        let member = format!("redlock-proto = {{ version = \"={version}\" }}\n");
        let table = format!("<!-- begin: make matrix -->\n{version}\n<!-- end: make matrix -->");
        checkout.write("Cargo.toml", &format!("{package}{member}"));
        checkout.write("Cargo.lock", &format!("{package}checksum = {checksum}"));
        checkout.write("README.md", &format!("This is version {version}."));
        checkout.write("docs/servers.md", &table);
        checkout.write("tests/released/api.txt", version);
    };
    write_version("0.1.0", "a");
    checkout.run("sh scripts/deep.sh && git add . && rm -r target");
    write_version("0.2.0", "a");
    assert_eq!(checkout.stale(), "");
    write_version("0.2.0", "b");
    assert_eq!(checkout.stale(), "all");
}

#[test]
fn a_part_depends_on_its_own_recipe_and_script_only() {
    let checkout = Checkout::with_parts("a 1 part.sh make a\nb 1 part.sh true && make b\n");
    checkout.write("Makefile", "a:; sh scripts/a.sh\nb:; true");
    checkout.write("scripts/a.sh", "true");
    for (changed, text, expected) in [
        ("scripts/a.sh", "true again", "a"),
        ("Makefile", "a:; sh scripts/a.sh\nb:; true again", "b"),
    ] {
        assert!(checkout.run("sh scripts/deep.sh").0);
        checkout.write(changed, text);
        assert_eq!(checkout.stale(), expected);
    }
}

#[test]
fn only_a_pass_that_depends_on_the_outside_expires() {
    let checkout = Checkout::with_parts("inside 1 part.sh true\noutside 1 part.sh+month true\n");
    checkout.run("sh scripts/deep.sh");
    for (days, expected) in [(29, ""), (31, "outside")] {
        let date = format!("strftime q(%F), gmtime time - {days} * 86400");
        checkout.run(&format!(
            "perl -MPOSIX -i -pe 's/\\S+$/{date}/e' tests/passes.txt"
        ));
        assert_eq!(checkout.stale(), expected);
    }
}

#[test]
fn a_run_selects_only_stale_parts_and_a_release_only_its_own() {
    let checkout = Checkout::with_parts("package 1 part.sh true\nmodel 1 part.sh true\n");
    checkout.run("sh scripts/deep.sh --release");
    assert_eq!(checkout.stale(), "model");
    let (_, output) = checkout.run("sh scripts/deep.sh");
    assert!(!output.contains("package"), "{output}");
    assert_eq!(checkout.stale(), "");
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
    let parts = "recovery 1 part.sh cat pipe; exit 3\nsimulation 1 part.sh echo >pipe\n";
    let (has_passed, output) = Checkout::with_parts(parts).run("mkfifo pipe && sh scripts/deep.sh");
    let (_, table) = output.split_once("verdict").unwrap();
    assert!(
        table.contains("FAILED (3)") && table.contains("passed"),
        "{output}"
    );
    assert!(!has_passed);
}
