//! Measures the cost of waiting, compared with the ideal, on five local masters.
//!
//! `cargo run --release -p redlock-bench --bin contention`
//!
//! The ideal rate of one lock is `1 / (section + quorum round trip)`: a client works, and the next client
//! then needs one round trip to a quorum. Both times are measured in the same run. The history checker judges
//! every run, and at the end of a run no key may be left on any node. Exits with 1 when a bar is missed.

mod critical_section;
mod many_clients;
mod many_tasks;
mod scenarios;
mod workers;

use std::process::ExitCode;

use redlock_bench::Error;

#[tokio::main]
async fn main() -> Result<ExitCode, Error> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let run = async move {
        match arguments.as_slice() {
            // The program starts itself again, as a contending process.
            [word, name, ttl, urls @ ..] if word == workers::WORKER => {
                workers::work(name, ttl, urls).await
            }
            [word, name, ttl, urls @ ..] if word == workers::HOLDER => {
                workers::hold(name, ttl, urls).await
            }
            only => scenarios::play(only).await,
        }
    };
    // As in a service: each wake-up of what `main` itself runs would cross to this thread.
    tokio::spawn(run).await?
}
