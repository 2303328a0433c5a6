//! The token label in which an elected leader describes itself. As part of the token, the label
//! stays on a node exactly as long as the key does.

/// Formats the label that replaces the owner label in a leader's token: the term, the start of the
/// leadership in milliseconds since 1970, and the leader's own value, which may contain anything.
pub fn format_leader_label(term: u64, since_ms: u64, value: &str) -> String {
    format!("{PREFIX}{term}:{since_ms}:{value}")
}

const PREFIX: &str = "leader:";

/// The parsed label of a leader's token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderLabel<'a> {
    pub term: u64,
    pub since_ms: u64,
    pub value: &'a str,
}

impl<'a> LeaderLabel<'a> {
    /// Parses the label of a token; `None` if it is not the label of a leader.
    pub fn parse(label: &'a str) -> Option<Self> {
        let mut parts = label.strip_prefix(PREFIX)?.splitn(3, ':');
        Some(Self {
            term: parts.next()?.parse().ok()?,
            since_ms: parts.next()?.parse().ok()?,
            value: parts.next()?,
        })
    }
}

#[cfg(test)]
mod tests {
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
}
