//! Supervising the command, so that it never outlives its lock.

pub(super) mod child_handle;
pub(crate) mod exec_shim;
pub(crate) mod guardian;
mod guardian_protocol;
pub(super) mod job;
mod platform;
mod terminal_modes;
