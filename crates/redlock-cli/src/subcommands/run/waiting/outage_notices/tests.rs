use super::*;

/// The bug: "enough nodes answer again" as soon as they did, while all were in quarantine for
/// another 26 s.
#[test]
fn only_a_lasting_outage_is_reported_once_at_its_start_and_once_at_its_end() {
    let mut outage = OutageDetector::default();
    let mut check =
        |outlook, times| -> Vec<_> { (0..times).filter_map(|_| outage.update(outlook)).collect() };
    assert_eq!(check(QuorumAvailability::Never, 4), []);
    assert_eq!(check(QuorumAvailability::Now, 1), [], "a restart");
    assert_eq!(check(QuorumAvailability::Never, 9), [OutageEvent::Begun]);
    assert_eq!(check(QuorumAvailability::Soon, 26), []);
    assert_eq!(check(QuorumAvailability::Now, 9), [OutageEvent::Over]);
    assert_eq!(
        check(QuorumAvailability::Soon, 26),
        [],
        "it was told by the library"
    );
}
