//! Reports on made-up runs. Times are milliseconds since the run began.

use std::sync::Arc;

use super::super::against_plain::Variant;
use super::super::judge::judge_run;
use super::super::judge::stalls::tests::Scene;
use super::super::judge::tests::{at, hit, hold, node, run};
use super::super::scenario::{ClientFault, Overrides, Scenario};
use super::super::service::log::{CheckOutcome, OutputLine, Source};
use super::super::target_nodes::{InstanceRoute, NodeSource, Targets};
use super::*;

/// The owner of what a [`ReportData`] borrows.
struct Judged {
    run: Run,
    log: RunLog,
    judgement: Judgement,
}

impl Judged {
    /// Judges `log` as a run on one local node.
    fn new(log: RunLog) -> Self {
        let scenario = Scenario::of_text("about = 'x'\nduration = '60s'\nnodes = 1");
        let source = NodeSource::Local;
        let targets = Targets::open(&source, &scenario, InstanceRoute::Proxied).unwrap();
        let builder = scenario.client_builder().nodes(targets.direct_urls());
        let settings = builder.settings().unwrap();
        let run = Run::new(
            source,
            scenario,
            &settings,
            1,
            Arc::new(targets),
            String::new(),
        );
        let judgement = judge_run(&log, &run.guarantees, &run.scenario);
        Self {
            run,
            log,
            judgement,
        }
    }

    fn data(&self) -> ReportData<'_> {
        ReportData {
            run: &self.run,
            log: &self.log,
            judgement: &self.judgement,
            earlier_warnings: &[],
            suggests_volatile: false,
        }
    }

    fn page(&self) -> String {
        html_page::render(self.data())
    }
}

#[test]
fn only_the_page_of_a_plain_run_names_plain_redlock() {
    let mut judged = Judged::new(run(1));
    assert!(!judged.page().contains("lain Redlock"));
    judged.run.variant = Variant::Plain;
    assert!(judged.page().contains(" with plain Redlock</h1>"));
}

#[test]
fn warnings_are_the_output_of_a_junit_case_and_change_nothing_else() {
    let mut judged = Judged::new(run(1));
    let without = junit::render(judged.data());
    judged.judgement.caveats.push("<a> is spared".to_owned());
    let with = junit::render(judged.data());
    let (before, output) = with.split_once("<system-out>").unwrap();
    let (output, after) = output.split_once("</system-out>").unwrap();
    assert_eq!(
        output,
        "warning: &lt;a&gt; is spared
"
    );
    let words = |xml: &str| Vec::from_iter(xml.split_whitespace()).concat();
    let emptied = words(&[before, after].concat()).replace("></testcase>", "/>");
    assert_eq!(emptied, words(&without).replace("></testcase>", "/>"));
}

#[test]
fn the_root_of_junit_has_the_total_time() {
    let xml = junit::render(Judged::new(run(1)).data());
    let root = xml.lines().find(|line| line.starts_with("<testsuites"));
    assert!(root.unwrap().contains(" time=\"60.000\""), "{xml}");
}

/// The nodes are volatile by the scenario's key.
#[test]
fn volatile_nodes_get_advice_on_the_flag_only_if_the_run_could_have_had_it() {
    let mut judged = Judged::new(run(1));
    judged.run.guarantees.quarantine.volatile_nodes.insert(0);
    for suggests_volatile in [true, false] {
        let data = ReportData {
            suggests_volatile,
            ..judged.data()
        };
        let text = data.describe_durability();
        assert!(text.starts_with("the nodes were not durable"), "{text}");
        assert_eq!(
            text.contains("`--durability volatile`"),
            suggests_volatile,
            "{text}"
        );
    }
}

#[test]
fn the_header_says_that_durable_nodes_lost_data_only_if_a_fault_deleted_it() {
    for (nemesis, is_deleted) in [
        (Nemesis::Restart { data: Data::Kept }, false),
        (Nemesis::Restart { data: Data::Lost }, true),
        (Nemesis::FlushAll, true),
    ] {
        let mut log = run(1);
        hit(&mut log, node(0, nemesis.clone()), 1_000, 1_000);
        let page = Judged::new(log).page();
        let (header, _) = page.split_once("</header>").unwrap();
        assert_eq!(header.contains("deleted"), is_deleted, "{nemesis:?}");
    }
}

#[test]
fn a_restart_without_a_quarantine_is_described_as_a_risk() {
    let mut judged = Judged::new(run(1));
    judged.run.guarantees.quarantine.volatile_nodes.insert(0);
    judged.run.guarantees.quarantine.length = std::time::Duration::ZERO;
    let text = judged.data().describe_durability();
    assert!(text.ends_with("can give a lock two holders"), "{text}");
}

#[test]
fn only_a_label_that_may_be_clipped_is_fitted_into_the_margin() {
    let mut judged = Judged::new(run(1));
    for (name, is_fitted) in [
        ("redlock-node-1", true),
        ("WWW-MAIN-W", true),
        ("node 0", false),
    ] {
        judged.run.scenario.nodes[0] = name.to_owned();
        let page = judged.page();
        assert!(page.contains(&format!(">{name}</text>")), "{name}");
        assert_eq!(page.contains("textLength"), is_fitted, "{name}");
    }
}

/// Client 1 overlaps client 0 on `chaos:1` after a pause of the node. Later, client 3 overlaps
/// client 2 on `chaos:0`, which the checker reports first.
fn two_overlaps() -> Judged {
    let mut log = run(4);
    hold(&mut log, 0, [0, 10, 2_000, 9_000], 1);
    hold(&mut log, 1, [0, 1_234, 3_000, 9_000], 2);
    hold(&mut log, 2, [0, 4_000, 6_000, 9_000], 3);
    hold(&mut log, 3, [0, 5_000, 7_000, 9_000], 4);
    for client in [0, 1] {
        log.clients[client].holds[0].resource = 1;
    }
    for from in [500, 1_100, 1_500] {
        hit(&mut log, node(0, Nemesis::Pause), from, from + 50);
    }
    log.errors.push("client 3 failed".to_owned());
    Judged::new(log)
}

#[test]
fn the_page_lists_violations_in_the_order_of_time_and_links_them_to_the_timeline() {
    let judged = two_overlaps();
    let page = judged.page();
    let mut rest = page.as_str();
    for part in [
        "<li>client 3 failed</li>",
        "<a href=\"#violation-1\">1.234 s</a> client 0 and client 1 both held chaos:1 for 766 ms",
        "preceding fault</b> began at 1.100 s, and had taken effect by 1.100 s: node 0 paused",
        "<a href=\"#violation-0\">5.000 s</a> client 2 and client 3 both held chaos:0",
        "id=\"violation-1\"",
        "id=\"violation-0\"",
    ] {
        (_, rest) = rest.split_once(part).expect(part);
    }
    let (failures, _) = page.split_once("</section>").unwrap();
    assert_eq!(failures.matches("<li>").count(), 3, "{failures}");
    assert_eq!(judged.data().as_json()["violations"][0]["at"], 5.0);
}

#[test]
fn the_holds_of_an_overlap_are_hatched_and_have_tooltips() {
    let page = two_overlaps().page();
    assert_eq!(page.matches("<rect class=\"overlap\"").count(), 4);
    for tooltip in [
        "<title>client 0 held chaos:1 from 0.010 s to 2.000 s, with token 1</title>",
        "<title>client 1 held chaos:1 from 1.234 s to 3.000 s, with token 2</title>",
    ] {
        assert!(page.contains(tooltip), "{tooltip}");
    }
}

/// The first instance is paused with a permit and an account's lock, and the check fails. The
/// second instance acquires the account's lock at `next_at`. The run begins at 10:00 UTC.
fn failed_check(next_at: u64) -> Judged {
    let mut scene = Scene::new();
    scene.send(0, 1_000, "SET redlock-quorum:slot:3:vendor t NX PX 1000");
    scene.send(0, 1_000, "SET account t NX PX 1000");
    scene.send(1, next_at, "SET account t NX PX 1000");
    let mut log = scene.log;
    let fault = ClientFault::Pause;
    hit(
        &mut log,
        FaultAction::Client { client: 1, fault },
        1_100,
        2_500,
    );
    log.faults[1].aimed_at = Some("vendor".to_owned());
    log.started_at = log.began_at;
    log.started_at_unix = Duration::from_secs(1_799_143_200);
    log.service.check = Some(CheckOutcome::Failed("exited with code 3".to_owned()));
    Judged::new(log)
}

#[test]
fn a_failed_check_lists_the_takeovers_of_all_locks_of_a_victim_in_utc() {
    let judged = failed_check(2_100);
    let report = judged.data().as_json();
    let takeover = serde_json::json!({
        "at": 2.1, "utc": "2027-01-05T10:00:02.100Z", "lock": "account", "stale": 0, "next": 1,
        "fault": 1, "nemesis": "pause", "resumed_utc": "2027-01-05T10:00:02.500Z",
        "suspect": false,
    });
    assert_eq!(report["takeovers"], serde_json::json!([takeover]));
    assert_eq!(
        report["faults"][1]["locks"],
        serde_json::json!(["account", "vendor"])
    );
    let page = judged.page();
    for part in [
        ">10:00:10.000</text>",
        "<td>10:00:02.100 (2.10 s)</td><td>account</td><td>first</td><td>second</td>\
         <td>1: paused</td><td>10:00:02.500 (2.50 s)</td>",
        "It held a permit of vendor, which expired at 10:00:02.000 (2.00 s). It held account,",
    ] {
        assert!(page.contains(part), "{part}");
    }
    assert!(!page.contains("slot:") && !report.to_string().contains("slot:"));
}

#[test]
fn a_killed_holder_never_resumes() {
    let mut log = failed_check(2_100).log;
    let fault = ClientFault::Kill;
    log.faults[1].action = FaultAction::Client { client: 1, fault };
    let page = Judged::new(log).page();
    assert!(page.contains("<td>1: killed</td><td>never</td>"), "{page}");
}

#[test]
fn the_advice_on_a_failed_check_mentions_fencing_only_after_a_takeover() {
    for (next_at, is_takeover) in [(2_100, true), (9_000, false)] {
        let text = failed_check(next_at).data().as_text();
        assert_eq!(text.contains("fencing.md"), is_takeover, "{text}");
    }
}

#[test]
fn the_text_about_a_service_has_the_built_in_clients_only_if_they_have_failed() {
    // After the long wait, the lock counts as stuck.
    for (acquired_at, is_shown) in [(3_100, false), (38_000, true)] {
        let mut log = failed_check(2_100).log;
        hold(&mut log, 0, [3_000, acquired_at, 38_500, 39_000], 1);
        let judged = Judged::new(log);
        let text = judged.data().as_text();
        assert_eq!(text.contains("available"), is_shown, "{text}");
    }
}

/// The lock is in steady use, and has no takeover.
#[test]
fn the_last_line_of_a_clean_verdict_says_if_a_long_ttl_has_weakened_the_test() {
    for (ttl, is_weak) in [(1_500, false), (10_000, true)] {
        let mut scene = Scene::new();
        for time in (0..60_000).step_by(500) {
            scene.send(0, time, &format!("SET account t NX PX {ttl}"));
            // As `--hold-at-least` does at the end of a job.
            scene.send(0, time + 2, "PEXPIRE account 5000");
            scene.send(0, time + 5, "DEL account");
        }
        let mut judged = Judged::new(scene.log);
        let scenario = Scenario::load("service", &Overrides::default()).unwrap();
        judged.judgement = judge_run(&judged.log, &judged.run.guarantees, &scenario);
        judged.judgement.untested.clear();
        let text = judged.data().as_text();
        let last = text.lines().next_back().unwrap();
        assert!(last.starts_with("CLEAN"), "{text}");
        assert_eq!(
            last.contains("weak: account had only 0 takeovers"),
            is_weak,
            "{text}"
        );
        assert_eq!(
            judged.data().warnings().concat().contains("TTL of 1s"),
            is_weak
        );
    }
}

#[test]
fn a_long_ttl_is_not_blamed_for_a_lock_that_has_only_readers() {
    let mut scene = Scene::new();
    for time in (0..60_000).step_by(500) {
        let expiry = at(time + 10_000) / 1_000_000;
        scene.send(0, time, &format!("ZADD schema GT {expiry} t"));
        scene.send(0, time + 5, "ZREM schema t");
    }
    let judged = Judged::new(scene.log);
    let scenario = Scenario::load("service", &Overrides::default()).unwrap();
    let judgement = judge_run(&judged.log, &judged.run.guarantees, &scenario);
    assert_eq!(judgement.weak_test, None);
}

/// The confirmation of the pause arrives after the takeover.
#[test]
fn a_pause_is_dated_from_when_it_began() {
    let mut log = failed_check(2_100).log;
    log.faults[1].applied_at = at(2_400);
    let page = Judged::new(log).page();
    for part in ["was paused from 10:00:01.100", "paused at 1.1 s"] {
        assert!(page.contains(part), "{part}");
    }
}

/// The first instance loses `account` at 2.1 s, and `rare` at 21.1 s. Three locks are hit more often.
#[test]
fn the_takeovers_at_the_times_in_the_message_of_the_check_come_first() {
    for (time, is_open) in [
        ("2027-01-05T10:00:21.7Z", true),
        ("2027-01-05 12:00:21+02:00", true),
        ("2027-01-05T10:00:30Z", false),
    ] {
        let mut scene = Scene::new();
        scene.log = failed_check(2_100).log;
        for (start, locks) in [(10_000, "a b c"), (15_000, "a b c"), (20_000, "rare")] {
            for lock in locks.split(' ') {
                scene.send(0, start, &format!("SET {lock} t NX PX 1000"));
            }
            let fault = ClientFault::Pause;
            let pause = FaultAction::Client { client: 1, fault };
            hit(&mut scene.log, pause, start + 100, start + 1_500);
        }
        scene.send(1, 21_100, "SET rare t NX PX 1000");
        let text = format!("sold twice at {time}.");
        let line = OutputLine { at: 0, text };
        scene.log.service.handle_output(Source::Check, line);
        let judged = Judged::new(scene.log);
        let text = judged.data().as_text();
        let suspect = "second took over rare at 10:00:21.100 (21.10 s), while first was paused";
        assert_eq!(text.contains(suspect), is_open, "{text}");
        assert_eq!(text.contains("No takeover was open"), !is_open, "{text}");
        let first = &judged.data().as_json()["takeovers"][0];
        assert_eq!(first["lock"] == "rare", is_open);
        let page = judged.page();
        assert!(page.contains("<path class=\"damage\""), "{time}");
        assert_eq!(page.contains("holding rare"), is_open, "{time}");
    }
}
