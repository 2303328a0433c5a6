use super::*;

/// The bug: "enough nodes answer again" as soon as they did, while all were in quarantine for another 26 s.
#[test]
fn an_outage_is_over_when_there_are_votes() {
    let mut outage = Outage::default();
    let mut looks = |outlook, times| -> Vec<_> {
        (0..times)
            .filter_map(|_| outage.handle_look(outlook))
            .collect()
    };
    assert_eq!(looks(Outlook::Never, 4), []);
    assert_eq!(looks(Outlook::Now, 1), [], "a restart");
    assert_eq!(looks(Outlook::Never, 9), [News::Begun]);
    assert_eq!(looks(Outlook::Soon, 26), []);
    assert_eq!(looks(Outlook::Now, 9), [News::Over]);
    assert_eq!(looks(Outlook::Soon, 26), [], "it was told by the library");
}
