//! What proves the rest, and nothing of what a service runs: a reader may skip this room.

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
