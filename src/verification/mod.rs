//! Verification code: the models, the simulation and the Shuttle harness. None of it is shipped, so
//! a reader of the library can skip this module.

#[cfg(test)]
mod models;
pub(crate) mod planted;
#[cfg(all(test, redlock_shuttle))]
pub(crate) mod shuttle_harness;
#[cfg(test)]
mod simulation;
#[cfg(test)]
#[cfg(unix)]
pub(crate) mod support;
