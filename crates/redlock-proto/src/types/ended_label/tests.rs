use super::*;
use proptest::prelude::*;

#[test]
fn other_labels_do_not_parse_as_ended_labels() {
    for label in [
        "",
        "host:12",
        "ended:",
        "ended:1:2",
        "ended:x:2:me",
        "ended:1:256:me",
        "leader:1:2:me",
    ] {
        assert_eq!(EndedLabel::parse(label), None, "{label}");
    }
}

proptest! {
    #[test]
    fn ended_label_round_trips(at_ms: u64, exit_code: Option<u8>, owner: String) {
        let ended = EndedLabel { at_ms, exit_code, owner: &owner };
        let label = ended.to_string();
        prop_assert_eq!(EndedLabel::parse(&label), Some(ended));
    }
}
