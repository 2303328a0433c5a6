//! Verification code: the simulation and the Shuttle harness. None of it is shipped, so a reader
//! of the library can skip this module.

pub(crate) mod planted;
#[cfg(all(test, redlock_shuttle))]
pub(crate) mod shuttle_harness;
#[cfg(test)]
mod simulation;
#[cfg(test)]
#[cfg(unix)]
pub(crate) mod support;
