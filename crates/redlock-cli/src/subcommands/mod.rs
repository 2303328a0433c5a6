//! The subcommands of the tool, one module each. `chaos`, `demo` and `dev` are in `redlock-lab`.

pub(crate) mod bench;
pub(crate) mod break_lock;
pub(crate) mod config;
pub(crate) mod docs;
pub(crate) mod doctor;
pub(crate) mod init;
pub(crate) mod inspect;
pub(crate) mod leader;
pub(crate) mod list;
pub(crate) mod man_and_completions;
pub(crate) mod members;
pub(crate) mod nodes;
pub(crate) mod run;
pub(crate) mod serve;
pub(crate) mod tune;
