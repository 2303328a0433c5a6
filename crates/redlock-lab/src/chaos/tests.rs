use super::*;

/// A scenario without kills can lose data too, so the user must learn of it before confirming.
#[test]
fn the_confirmation_says_that_a_pause_can_cause_a_failover() {
    let scenario = Scenario::of_text("about = 'x'\nduration = '9s'");
    let nodes = NodeSource::Containers(vec!["redis".to_owned()]);
    let text = describe_container_faults(&nodes, &[], &scenario).unwrap();
    assert!(text.contains("a pause can cause a failover"), "{text}");
}
