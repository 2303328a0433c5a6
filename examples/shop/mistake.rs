//! The mistakes that can be planted in the shop.

use anyhow::{Result, bail};

/// A mistake to plant. The correct shop takes none of the branches that name one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mistake {
    None,
    NoLock,
    ReadsBeforeLock,
    IgnoresToken,
    IgnoresLoss,
    FencesOnlyWrite,
    ProceedsOnError,
    EndsOnError,
    EndsOnOutage,
    LeaksGuard,
    OppositeOrder,
    PanicsOnLoss,
}

const NAMES: [(&str, Mistake); 11] = [
    ("no-lock", Mistake::NoLock),
    ("reads-before-lock", Mistake::ReadsBeforeLock),
    ("ignores-token", Mistake::IgnoresToken),
    ("ignores-loss", Mistake::IgnoresLoss),
    ("fences-only-write", Mistake::FencesOnlyWrite),
    ("proceeds-on-error", Mistake::ProceedsOnError),
    ("ends-on-error", Mistake::EndsOnError),
    ("ends-on-outage", Mistake::EndsOnOutage),
    ("leaks-guard", Mistake::LeaksGuard),
    ("opposite-order", Mistake::OppositeOrder),
    ("panics-on-loss", Mistake::PanicsOnLoss),
];

impl Mistake {
    pub(crate) fn parse(text: &str) -> Result<Self> {
        match NAMES.iter().find(|(name, _)| *name == text) {
            Some((_, mistake)) => Ok(*mistake),
            None => bail!(
                "the mistakes are {}",
                NAMES.map(|(name, _)| name).join(", ")
            ),
        }
    }
}
