//! The oracles: checks that must hold throughout a run.

pub(crate) mod liveness;
pub(crate) mod quarantine;
pub(crate) mod refusal;
pub(crate) mod revived_key;
pub(crate) mod safety;
pub(crate) mod traffic;
