//! Fencing recipes to copy. `docs/fencing.md` explains them. In each, `fence` is `guard.fence()`.

pub mod objects;
pub mod outbox;
pub mod postgres;
