//! The comparison in docs/how-it-works.md: a plain Redlock and this library under the same faults,
//! with an independent linearizability check of their histories.

#[path = "../../examples/second_judge.rs"]
mod second_judge;

use serde_json::{Value, json};

use self::second_judge::{Finding, judge};
use crate::chaos::chaos;
use crate::support::Scene;

/// No key outlives the next step, so without the guards every client gets the lock that it
/// requests.
const STEPS: &str = r#"
about = "The clocks of all nodes jump ahead all the time."
duration = "8s"
nodes = 3
clients = 5

[settings]
ttl = "1s"
max_ttl = "1s"

[work]
resources = 1
hold = "900ms"
rest = "5ms"
write_takes = "1500ms"
long_one_in = 0
shared_one_in = 2
multi_one_in = 0
slot_one_in = 0
lead_one_in = 2

[[fault]]
at = "100ms"
every = "200ms"
nemesis = "clock-step"
nodes = "all"
by = "2s"
"#;

/// The first violation depends on the machine, so a run that lacks an expected one is repeated.
#[cfg(target_os = "linux")]
#[test]
fn under_clock_jumps_both_checkers_find_violations_only_in_plain_redlock() {
    // Two kinds of violations; and a mutex, a lock with readers, and registers that check tokens.
    let mut unseen = vec![
        "overlap",
        "stale_write",
        "chaos:leader",
        "chaos:0",
        "in the store",
    ];
    for _ in 0..6 {
        let seen = broken_in_a_run();
        unseen.retain(|what| !seen.iter().any(|seen| seen.ends_with(what)));
        if unseen.is_empty() {
            return;
        }
    }
    panic!("never broken: {unseen:?}");
}

/// The kinds of violations of a plain Redlock in one run, and what the second judge calls broken.
/// Asserts that neither checker finds a violation in this library.
fn broken_in_a_run() -> Vec<String> {
    let scene = Scene::new(1);
    scene.write("steps.toml", STEPS);
    let ended = chaos(&scene, "--against-plain --scenario steps.toml --report .");
    let found: Value = serde_json::from_str(&ended.stdout).unwrap();
    let plain = &found["plain"];
    let ours = &found["redlock_quorum"];
    assert_eq!(plain["seed"], ours["seed"]);
    assert_eq!(ours["violations"], json!([]), "{ours:#}");

    let judged = |who: &str| judge(&scene.read(&format!("{who}/history.edn"))).unwrap();
    for judged in judged("redlock-quorum") {
        assert_eq!(judged.finding, Finding::Linearizable, "{}", judged.key);
    }
    let violations = plain["violations"].as_array().unwrap().iter();
    let kinds = violations.filter(|violation| violation["at"].is_number());
    let kinds = kinds.filter_map(|violation| violation["kind"].as_str().map(str::to_owned));
    let broken = judged("plain-Redlock")
        .into_iter()
        .filter(|judged| matches!(judged.finding, Finding::Broken(_)));
    kinds.chain(broken.map(|judged| judged.key)).collect()
}

/// Histories of one lock, and whether each is linearizable. A call consists of its process,
/// function, fencing token, start time and end time.
const CASES: [(&[&str], bool); 10] = [
    // Sequential holds. The second call began while the first client held the lock.
    (
        &[
            "0 acquire 5 1 2",
            "1 acquire 6 3 5",
            "0 release 0 4 4",
            "1 release 0 6 6",
        ],
        true,
    ),
    // The second client acquired the lock before the first one released it.
    (
        &[
            "0 acquire 5 1 2",
            "1 acquire 6 3 4",
            "0 release 0 5 5",
            "1 release 0 6 6",
        ],
        false,
    ),
    // The fencing token did not increase.
    (
        &[
            "0 acquire 5 1 2",
            "0 release 0 3 3",
            "1 acquire 5 4 5",
            "1 release 0 6 6",
        ],
        false,
    ),
    // Two readers, whose tokens are in no order, and then a writer.
    (
        &[
            "0 acquire-shared 6 1 2",
            "1 acquire-shared 5 1 3",
            "0 release-shared 0 4 4",
            "1 release-shared 0 5 5",
            "2 acquire 7 1 6",
        ],
        true,
    ),
    // A writer overlaps a reader.
    (
        &[
            "0 acquire-shared 5 1 2",
            "1 acquire 6 1 3",
            "0 release-shared 0 4 4",
        ],
        false,
    ),
    // A reader overlaps a writer.
    (
        &[
            "0 acquire 5 1 2",
            "1 acquire-shared 6 1 3",
            "0 release 0 4 4",
        ],
        false,
    ),
    // Two writes under way at once arrive in either order.
    (&["0 write 5 1 4", "1 write 6 2 3"], true),
    // The store took an older write after a newer one.
    (&["1 write 6 1 2", "0 write 5 3 4"], false),
    // The store refused the older write.
    (&["1 write 6 1 2", "0 refused 5 3 4"], true),
    // The store refused the newest write.
    (&["1 write 6 1 2", "0 refused 7 3 4"], false),
];

#[test]
fn linearizability_checker_accepts_valid_and_rejects_invalid_histories() {
    for (calls, is_lock) in CASES {
        let mut lines = Vec::new();
        for call in calls {
            let words: Vec<&str> = call.split(' ').collect();
            let [process, function, token, from, until] = words[..] else {
                panic!("{call}")
            };
            let (function, kind) = match function {
                "refused" => ("write", "fail"),
                function => (function, "ok"),
            };
            for (time, kind) in [(from, "invoke"), (until, kind)] {
                lines.push(format!(
                    "{{:time {time}, :process {process}, :type :{kind}, :f :{function}, :value {token}, :key \"a\"}}"
                ));
            }
        }
        // Sort by the timestamp, which has one digit.
        lines.sort_by_key(|line| line[..8].to_owned());
        let judged = judge(&lines.join("\n")).unwrap();
        let has_order = judged[0].finding == Finding::Linearizable;
        assert_eq!(has_order, is_lock, "{calls:?}: {judged:#?}");
    }
}
