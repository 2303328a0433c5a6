//! Reports on made-up runs. Times are milliseconds since the run began.

use std::sync::Arc;

use super::super::against_plain::Variant;
use super::super::judge::judge_run;
use super::super::judge::tests::run;
use super::super::scenario::Scenario;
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
    let output = "<system-out>warning: &lt;a&gt; is spared\n</system-out>";
    assert!(
        with.contains(&format!("{output}</testcase>\n</testsuite>")),
        "{with}"
    );
    assert_eq!(with.replace(output, ""), without);
}

/// The nodes are volatile by the scenario's key, or are those of `make docker-up NODES=volatile`.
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
