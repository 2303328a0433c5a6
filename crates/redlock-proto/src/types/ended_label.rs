//! The token label that records how the work under a lock ended, when the holder leaves the lock's
//! keys to expire. As part of the token, the label stays on a node exactly as long as the key does.

use std::fmt;

/// The parsed token label of a lock whose work has ended, and whose keys were left to expire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndedLabel<'a> {
    /// When the work ended by the holder's clock, in milliseconds since 1970.
    pub at_ms: u64,
    /// The exit code of a command; `None` for other work.
    pub exit_code: Option<u8>,
    /// The owner label of the lock while it was held.
    pub owner: &'a str,
}

const PREFIX: &str = "ended:";

impl<'a> EndedLabel<'a> {
    /// Parses the label of a token; `None` if it is not an `ended:` label.
    pub fn parse(label: &'a str) -> Option<Self> {
        let mut parts = label.strip_prefix(PREFIX)?.splitn(3, ':');
        let at_ms = parts.next()?.parse().ok()?;
        let exit_code = match parts.next()? {
            "" => None,
            code => Some(code.parse().ok()?),
        };
        Some(Self {
            at_ms,
            exit_code,
            owner: parts.next()?,
        })
    }
}

/// Formats the label that replaces the owner label in the token.
impl fmt::Display for EndedLabel<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            at_ms,
            exit_code,
            owner,
        } = self;
        write!(f, "{PREFIX}{at_ms}:")?;
        if let Some(code) = exit_code {
            write!(f, "{code}")?;
        }
        write!(f, ":{owner}")
    }
}

#[cfg(test)]
mod tests {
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
}
