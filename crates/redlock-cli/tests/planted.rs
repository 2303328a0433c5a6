//! Planted bugs: `redlock chaos` must find each one, for the right reason. Three of the bugs are
//! settings that weaken the lock. The others are planted in the library by `make planted`.

#![cfg(redlock_planted)]
#![allow(clippy::unwrap_used, reason = "a test says what went wrong by failing")]

#[path = "../../../tests/support/named_block.rs"]
mod named_block;

use std::collections::BTreeSet;
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::named_block::named_block;

/// The maximum number of runs in which a bug must be found.
const SEEDS: u32 = 3;

/// The kinds of violations that the run of a seed finds in a client with the planted bug of that name.
fn kinds(fault: &str, seed: u32) -> BTreeSet<String> {
    let scenario = format!("{}/tests/planted/{fault}.toml", env!("CARGO_MANIFEST_DIR"));
    let mut command = Command::new(env!("CARGO_BIN_EXE_redlock"));
    command.args([
        "chaos",
        "--json",
        "--seed",
        &seed.to_string(),
        "--scenario",
        &scenario,
    ]);
    if let Some(reports) = std::env::var_os("PLANTED_REPORTS") {
        command
            .arg("--report")
            .arg(std::path::Path::new(&reports).join(fault));
    }
    let output = command
        .env("PLANTED_FAULT", fault)
        .env_remove("REDLOCK_NODES")
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let report: Value =
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    let violations = report["violations"].as_array().unwrap();
    let kinds: BTreeSet<String> = violations
        .iter()
        .map(|violation| violation["kind"].as_str().unwrap().to_owned())
        .collect();
    // 0 if all was well, 2 if the machine was too slow to tell.
    let expected: &[i32] = if kinds.is_empty() { &[0, 2] } else { &[1] };
    assert!(
        expected.contains(&output.status.code().unwrap()),
        "{report:#}"
    );
    kinds
}

#[track_caller]
fn assert_found(fault: &str, kind: &str) {
    // One run suffices, unless the machine is paused while the nodes lose their data.
    let found = (1..=SEEDS)
        .map(|seed| kinds(fault, seed))
        .any(|kinds| kinds.contains(kind));
    assert!(
        found,
        "{fault} should be found by {kind} in one of {SEEDS} runs"
    );
}

#[test]
fn without_the_restart_guard_state_loss_allows_two_holders() {
    assert_found("no-restart-guard", "overlap");
}

#[test]
fn without_the_clock_guard_clock_jumps_allow_two_holders() {
    assert_found("no-clock-guard", "overlap");
}

#[test]
fn without_the_drift_margin_a_fast_clock_allows_two_holders() {
    assert_found("no-drift", "overlap");
}

#[test]
fn the_documented_pair_of_runs_tells_too_small_a_drift_from_a_sufficient_one() {
    let page = include_str!("../../../docs/chaos-formats.md");
    let scenario = named_block(page, "drift-scenario");
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("drift.toml"), scenario).unwrap();
    // The recipe must also work for a user whose settings have another TTL.
    std::fs::write(directory.path().join("redlock.toml"), "ttl = '10s'").unwrap();
    let mut commands = named_block(page, "drift-runs")
        .lines()
        .filter_map(|line| line.strip_prefix("redlock "));
    for (code, has_overlap) in [(1, true), (0, false)] {
        let (arguments, _) = commands.next().unwrap().split_once('#').unwrap();
        let output = Command::new(env!("CARGO_BIN_EXE_redlock"))
            .args(arguments.split_whitespace())
            .args(["--config", "redlock.toml"])
            .current_dir(&directory)
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        let verdict = String::from_utf8(output.stdout).unwrap();
        assert_eq!(verdict.contains("both held"), has_overlap, "{verdict}");
    }
}

#[test]
fn without_rollback_of_failed_attempts_chaos_finds_leftover_keys() {
    assert_found("no-rollback", "key_left");
}

#[test]
fn chaos_detects_a_planted_lease_revival() {
    assert_found("revival", "revived");
}
