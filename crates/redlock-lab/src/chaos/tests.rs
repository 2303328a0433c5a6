use redlock_quorum::Redlock;
use redlock_testing::LocalCluster;

use super::*;

/// A scenario without kills can lose data too, so the user must learn of it before confirming.
#[test]
fn the_confirmation_says_that_a_pause_can_cause_a_failover() {
    let scenario = Scenario::of_text("about = 'x'\nduration = '9s'");
    let nodes = NodeSource::Containers(vec!["redis".to_owned()]);
    let text = describe_container_faults(&nodes, &[], &scenario).unwrap();
    assert!(text.contains("a pause can cause a failover"), "{text}");
}

/// Returns a run on `cluster`, whose nodes are given by URL. Its scenario has a short `max_ttl`.
fn run_on(cluster: &LocalCluster) -> Run {
    let text = "about = 'x'\nduration = '9s'\nnodes = 3\nsettings = { ttl = '3s', max_ttl = '3s' }";
    let scenario = Scenario::of_text(text);
    let source = NodeSource::Urls(cluster.urls());
    let targets = Targets::open(&source, &scenario, InstanceRoute::Proxied).unwrap();
    let builder = scenario.client_builder().nodes(cluster.urls());
    let settings = builder.settings().unwrap();
    Run::new(
        source,
        scenario,
        &settings,
        1,
        Arc::new(targets),
        String::new(),
    )
}

async fn inspect(run: &Run) -> Quarantine {
    inspect_nodes(run.scenario.client_builder(), run, Report::Quiet).await
}

#[tokio::test]
async fn the_quarantine_of_nodes_given_by_url_follows_the_max_ttl_of_an_application() {
    let cluster = LocalCluster::start(3).unwrap();
    let builder = Redlock::builder().nodes(cluster.urls());
    let settings = builder.node_timeout(Duration::from_secs(5)).settings();
    let settings = settings.unwrap();
    let _application = settings.clone().connect().await;
    assert_eq!(
        inspect(&run_on(&cluster)).await.length,
        settings.quarantine()
    );
}

/// The node replies later than a quorum, and later than the default `connect_timeout`.
#[tokio::test]
async fn a_durable_node_that_is_slow_at_the_inspection_counts_as_durable() {
    let cluster = LocalCluster::start(3).unwrap();
    let run = run_on(&cluster);
    cluster.command(0, &["CLIENT", "PAUSE", "2000"]).unwrap();
    assert_eq!(inspect(&run).await.volatile_nodes, BTreeSet::new());
}

#[test]
fn the_inspection_does_not_shorten_the_connect_timeout_of_the_user() {
    for (own, expected) in [(1, 10), (30, 30)] {
        let builder = Redlock::builder().nodes(["redis://node"]);
        let builder = builder.connect_timeout(Duration::from_secs(own));
        assert_eq!(inspection_timeout(&builder), Duration::from_secs(expected));
    }
}
