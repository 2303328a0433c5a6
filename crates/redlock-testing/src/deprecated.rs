//! Deprecated aliases, kept for programs that use the old names.

use crate::builder::LocalClusterBuilder;
use crate::history::LossNotice;
use crate::nemesis::{ClockStep, FaultDuration};

/// Deprecated alias of [`LocalClusterBuilder`].
#[deprecated(note = "is `LocalClusterBuilder`")]
pub type Builder = LocalClusterBuilder;

/// Deprecated alias of [`FaultDuration`].
#[deprecated(note = "is `FaultDuration`")]
pub type Span = FaultDuration;

/// Deprecated alias of [`ClockStep`].
#[deprecated(note = "is `ClockStep`")]
pub type Step = ClockStep;

/// Deprecated alias of [`LossNotice`].
#[deprecated(note = "is `LossNotice`")]
pub type Loss = LossNotice;
