//! The `redlock` tool as a process, against real servers.

#![expect(clippy::unwrap_used, reason = "helpers of tests are tests")]
#![cfg_attr(
    not(target_os = "linux"),
    allow(
        dead_code,
        unused_imports,
        reason = "used by the tests that need `/proc`, `setsid` or adjustable clocks"
    )
)]

mod bench;
#[expect(dead_code, reason = "shared with the contract, which needs more of it")]
#[path = "../../../../tests/contract/certificates.rs"]
mod certificates;
mod chaos;
#[cfg(target_os = "linux")]
mod chaos_docker;
mod chaos_service;
mod config;
mod cron_jobs;
mod demo;
mod dev;
mod doc_snippets;
mod docs;
mod doctor;
mod elect;
mod environment;
mod hold_at_least;
#[cfg(target_os = "linux")]
mod host_names;
mod incidents;
#[cfg(target_os = "linux")]
mod inheritance;
mod init;
mod inspect_and_break;
mod list;
mod lock_kinds;
mod lock_loss;
mod man;
mod members;
mod migrating;
mod misleading_incidents;
mod misplaced_secrets;
mod monitor;
#[path = "../../../../tests/support/named_block.rs"]
mod named_block;
mod operations;
mod plain_redlock;
mod printed_commands;
mod processes;
mod quarantine;
#[path = "../../../../tests/support/references.rs"]
mod references;
mod released;
mod run;
#[cfg(target_os = "linux")]
mod run_endings;
#[cfg(target_os = "linux")]
mod run_interruptions;
mod run_refusals;
mod run_signals;
#[cfg(target_os = "linux")]
mod run_start;
#[cfg(target_os = "linux")]
mod sandbox;
mod secrets;
mod serve;
mod shared_server;
mod stderr;
mod support;
mod tls;
mod tune;
mod usage;
