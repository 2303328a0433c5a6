//! The script that releases many locks on a real server.

#![allow(clippy::unwrap_used, reason = "a test says what went wrong by failing")]

use super::{DeleteReply, KeyReply, combine_delete_bits};
use crate::node::commands::batch::BATCH_MAX;
use crate::node::commands::scripts::{RELEASE, RELEASE_MANY};
use crate::types::KeySet;
use crate::verification::support::{Server, command_counts};

const GRACE: &str = "60000";

fn queue(lock: &str) -> String {
    format!("redlock-quorum:queue:{lock}")
}

/// Puts a channel into the lock's queue.
fn queue_up(server: &Server, lock: &str, channel: &str) {
    server.run_command(format!("ZADD {} 1 {channel}", queue(lock)));
}

/// Releases locks, each given as `name=token`. Returns a digit for each.
fn release(server: &Server, locks: &str) -> String {
    let mut names = Vec::new();
    let mut arguments = GRACE.to_owned();
    for lock in locks.split(' ') {
        let (name, token) = lock.split_once('=').unwrap();
        names.push(name);
        arguments += &format!(" {token} {}", queue(name));
    }
    let reply = server.eval(RELEASE_MANY.text(), &names.join(" "), arguments);
    match reply.int() {
        Some(1) => "1".repeat(names.len()),
        _ => reply.text().unwrap().to_owned(),
    }
}

#[test]
fn batched_release_deletes_only_keys_with_a_matching_token_and_reports_each_result() {
    let server = Server::start();
    server.run_command("MSET a ours b theirs twice second e ours");
    server.run_command("SADD list member");
    let locks = "a=ours b=ours absent=ours list=ours twice=first twice=second e=ours";
    assert_eq!(release(&server, locks), "1000011");
    assert_eq!(server.0.keys(0).unwrap(), ["b", "list"]);
    assert_eq!(release(&server, locks), "0000000", "and again nothing");
}

#[test]
fn batched_release_notifies_the_waiters_of_each_lock() {
    const LOCKS: [&str; 4] = ["ours", "theirs", "absent", "list"];
    let server = Server::start();
    server.run_command("MSET ours ours theirs theirs");
    server.run_command("SADD list member");
    // Nobody subscribes to this channel, so its entries are dropped and nobody is notified.
    for lock in LOCKS {
        queue_up(&server, lock, "gone");
    }
    let released = release(&server, "ours=ours theirs=ours absent=ours list=ours");
    assert_eq!(released, "1000");
    let left = LOCKS.map(|lock| server.has_key(&queue(lock)));
    assert_eq!(
        left,
        [false, true, false, true],
        "asked where the lock is free, and nowhere else"
    );

    // With a subscriber, the answers are the same as those of the script for one lock.
    for lock in ["ours", "absent"] {
        queue_up(&server, lock, "here");
    }
    let _here = server.subscribe("here");
    server.run_command("SET ours ours");
    let released = release(&server, "ours=ours absent=ours theirs=ours");
    assert_eq!(released, "320");
    let again = release(&server, "ours=ours absent=ours");
    assert_eq!(again, "00", "they are about to come");
    let arguments = format!("ours {GRACE} {}", queue("absent"));
    let one = server.eval(RELEASE.text(), "absent", arguments);
    assert_eq!(one.int(), Some(0), "as the script for one says");
}

#[test]
fn an_empty_queue_argument_notifies_no_waiter() {
    let server = Server::start();
    server.run_command("MSET quiet ours loud ours");
    for lock in ["quiet", "loud"] {
        queue_up(&server, lock, "gone");
    }
    let arguments = format!("{GRACE} ours '' ours {}", queue("loud"));
    let released = server.eval(RELEASE_MANY.text(), "quiet loud", arguments);
    assert_eq!(released.int(), Some(1));
    let left = ["quiet", "loud"].map(|lock| server.has_key(&queue(lock)));
    assert_eq!(left, [true, false], "only the second queue was checked");
}

#[test]
fn a_release_reply_counts_as_removed_only_if_every_key_was_removed() {
    for (bits, key, notified) in [
        (vec![1, 3, 1], KeyReply::Yes, vec![1]),
        (vec![1, 2, 0, 3], KeyReply::No, vec![1, 3]),
    ] {
        let notified: KeySet = notified.into_iter().collect();
        let reply = combine_delete_bits(bits.into_iter());
        assert_eq!(reply, DeleteReply { key, notified });
    }
}

/// Other clients' commands wait for the end of a script, so that the number of its commands has a
/// limit.
#[test]
fn a_batched_release_runs_the_expected_number_of_redis_commands() {
    let server = Server::start();
    let names = (0..BATCH_MAX).map(|i| format!("job-{i}"));
    let names: Vec<_> = names.collect();
    let locks = names.join("=ours ") + "=ours";
    // The count excludes the test's own `CONFIG` and `EVAL` commands.
    let release_all = || {
        server.run_command("CONFIG RESETSTAT");
        let released = release(&server, &locks);
        let mut calls = command_counts(&server.0, 0);
        calls.retain(|name, _| !["config", "eval"].iter().any(|own| name.starts_with(own)));
        (released, calls.into_values().sum::<usize>())
    };
    // MGET and EXISTS, where nothing is to be done.
    assert_eq!(release_all(), ("0".repeat(BATCH_MAX), 2));
    for name in &names {
        server.run_command(format!("SET {name} ours"));
        queue_up(&server, name, "gone");
    }
    // The script has to remove one disconnected waiter from each lock's queue.
    assert_eq!(release_all(), ("1".repeat(BATCH_MAX), 3 + 7 * BATCH_MAX));
}
