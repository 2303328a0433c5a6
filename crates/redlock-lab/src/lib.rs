//! The failure laboratory of the tool `redlock`: its commands `chaos`, `demo` and `dev`. Each has its
//! options, `Args`, and `run`.

pub mod chaos;
pub mod demo;
pub mod dev;
mod seed;
mod unavailable_nodes;
