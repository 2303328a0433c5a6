//! The failure laboratory of the `redlock` tool: the commands `chaos`, `demo` and `dev`. Each
//! command's module has its options, `Args`, and an entry point, `run`.

pub mod chaos;
pub mod demo;
pub mod dev;
mod seed;
mod unavailable_node_report;

pub use chaos::scenario::BUILT_IN as BUILT_IN_SCENARIOS;
