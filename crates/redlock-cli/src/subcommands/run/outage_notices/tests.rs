use super::*;

/// The bug: "enough nodes answer again" as soon as they did, while all were in quarantine for
/// another 26 s.
#[test]
fn an_outage_ends_when_nodes_vote_again() {
    let mut outage = OutageDetector::default();
    let mut looks =
        |outlook, times| -> Vec<_> { (0..times).filter_map(|_| outage.update(outlook)).collect() };
    assert_eq!(looks(QuorumAvailability::Never, 4), []);
    assert_eq!(looks(QuorumAvailability::Now, 1), [], "a restart");
    assert_eq!(looks(QuorumAvailability::Never, 9), [OutageEvent::Begun]);
    assert_eq!(looks(QuorumAvailability::Soon, 26), []);
    assert_eq!(looks(QuorumAvailability::Now, 9), [OutageEvent::Over]);
    assert_eq!(
        looks(QuorumAvailability::Soon, 26),
        [],
        "it was told by the library"
    );
}
