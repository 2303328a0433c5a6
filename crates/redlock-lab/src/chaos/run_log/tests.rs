use super::*;

/// The bug: a run on a busy machine was not clean, because no moment was found at which all clients
/// had all nodes.
#[test]
fn a_node_that_was_reachable_once_is_no_longer_listed_as_disconnected() {
    let mut log = RunLog::new(1, vec!["one".into(), "two".into()]);
    let steps: [(&[usize], &str, &str); 4] = [
        (
            &[0, 1],
            "unreachable",
            "one (unreachable), two (unreachable)",
        ),
        (&[1], "unreachable", "two (unreachable)"),
        (&[0, 1], "not looked at", "two (not looked at)"),
        (&[1], "in quarantine", ""),
    ];
    for (at, (nodes, reason, left)) in (10..).zip(steps) {
        let lost = nodes.iter().map(|&node| UnavailableNode {
            node,
            reason: reason.into(),
        });
        log.clients[0].lost_nodes.push((at, lost.collect()));
        let found = log.disconnected_since(10).pop().unwrap_or_default();
        assert_eq!(found.1, left);
    }
}
