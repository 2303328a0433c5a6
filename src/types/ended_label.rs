//! How the work ended under a lock that was left taken: a part of its token, and so on a node exactly as long as the
//! token is.

use std::fmt;

/// What the label of such a token says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EndedLabel<'a> {
    /// When the work ended by the holder's clock, in milliseconds since 1970.
    pub(crate) at_ms: u64,
    /// The exit code of a command; `None` for other work.
    pub(crate) exit_code: Option<u8>,
    /// The owner label of the lock while it was held.
    pub(crate) owner: &'a str,
}

const PREFIX: &str = "ended:";

impl<'a> EndedLabel<'a> {
    /// Parses the label of a token; `None` if its lock was not left taken.
    pub(crate) fn parse(label: &'a str) -> Option<Self> {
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

/// The label, in the place of the owner label, which earlier clients show as the owner.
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
mod tests;
