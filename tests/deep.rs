//! The verdicts of `scripts/deep.sh`, in a copy whose part `alerts` only exits with a given code.

#![cfg(unix)]

use std::fs;
use std::path::Path;
use std::process::Command;

/// The bug: the tool's exit code for "no quorum", 69, also meant that a part lacked a program, and
/// such a part did not fail the run.
#[test]
fn the_run_succeeds_only_if_its_part_has_passed() {
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("scripts");
    let copy = tempfile::tempdir().unwrap();
    let scripts = copy.path().join("scripts");
    fs::create_dir(&scripts).unwrap();
    for script in ["deep.sh", "timeout.pl"] {
        fs::copy(sources.join(script), scripts.join(script)).unwrap();
    }
    for (code, verdict) in [(0, "passed"), (69, "FAILED"), (99, "NOT RUN")] {
        fs::write(scripts.join("alerts.sh"), format!("exit {code}")).unwrap();
        let mut deep = Command::new("sh");
        deep.arg(scripts.join("deep.sh")).arg("alerts");
        let output = deep.env_remove("CARGO_TARGET_DIR").output().unwrap();
        let table = String::from_utf8_lossy(&output.stdout);
        assert!(table.contains(verdict), "{table}");
        assert_eq!(output.status.success(), code == 0, "{table}");
    }
}
