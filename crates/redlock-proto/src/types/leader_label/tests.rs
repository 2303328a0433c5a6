use super::*;
use proptest::prelude::*;

#[test]
fn other_labels_do_not_parse_as_leader_labels() {
    for label in [
        "",
        "host:12",
        "leader:",
        "leader:1",
        "leader:1:2",
        "leader:x:2:v",
        "leader:1:-2:v",
    ] {
        assert_eq!(LeaderLabel::parse(label), None, "{label}");
    }
}

proptest! {
    #[test]
    fn leader_label_round_trips(term: u64, since_ms: u64, value: String) {
        let label = format_leader_label(term, since_ms, &value);
        prop_assert_eq!(LeaderLabel::parse(&label), Some(LeaderLabel { term, since_ms, value: &value }));
    }
}
