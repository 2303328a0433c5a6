//! A transfer between two rows, whose holder is paused until the next holder has made its own.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::Poll;

use futures::StreamExt as _;
use futures::future::maybe_done;
use futures::stream::FuturesUnordered;
use redlock_stores::postgres::{self, Error, read_balance, transfer, write_balance};
use tokio_postgres::Client;

use crate::connect_postgres;

const STALE_FENCE: i64 = 1;
const CURRENT_FENCE: i64 = 2;

/// More than the requests of one transfer, including those that prepare its statements.
const PAUSES: usize = 16;

/// Connects to the accounts 1, 2 and 3, which have 100 each.
async fn open_accounts(schema: &str) -> Client {
    let database = connect_postgres(schema).await;
    let rows = "INSERT INTO account VALUES (1, 100), (2, 100), (3, 100)";
    let setup = format!("{}; {rows}", postgres::TABLE);
    database.batch_execute(&setup).await.unwrap();
    database
}

async fn balances(database: &Client) -> Vec<i64> {
    let rows = database.query("SELECT balance FROM account ORDER BY id", &[]);
    rows.await.unwrap().iter().map(|row| row.get(0)).collect()
}

/// Runs `holder` until it has ended, or has waited this many times for a reply.
async fn run_until_paused(mut holder: Pin<&mut impl Future>, mut waits: usize) {
    poll_fn(|context| {
        if waits == 0 || holder.as_mut().poll(context).is_ready() {
            return Poll::Ready(());
        }
        waits -= 1;
        Poll::Pending
    })
    .await;
}

/// The stale holder moves 10 from account 1 to 2. During its pause, the current holder moves 1 from
/// account 2 to 3, and so stamps only one of those rows. Returns how the stale transfer has ended.
async fn transfer_with_pause(waits: usize) -> &'static str {
    let schema = format!("transfer_{waits}");
    let mut current = open_accounts(&schema).await;
    let mut stale = connect_postgres(&schema).await;
    let mut paused = pin!(maybe_done(transfer(&mut stale, STALE_FENCE, 1, 2, 10)));
    run_until_paused(paused.as_mut(), waits).await;
    let overtaking = transfer(&mut current, CURRENT_FENCE, 2, 3, 1);
    overtaking.await.unwrap();
    paused.as_mut().await;
    let (end, expected) = match paused.take_output().unwrap() {
        Ok(()) => ("committed", [90, 109, 101]),
        Err(Error::Stale) => ("refused", [100, 99, 101]),
        Err(Error::Database(_)) => ("disconnected", [100, 99, 101]),
    };
    assert_eq!(balances(&current).await, expected, "{waits}: {end}");
    end
}

#[tokio::test]
async fn a_paused_transfer_changes_both_rows_or_none() {
    // Unlike `join_all`, this polls a transfer only after its own reply.
    let transfers: FuturesUnordered<_> = (0..PAUSES).map(transfer_with_pause).collect();
    let ends: BTreeSet<_> = transfers.collect().await;
    let expected = BTreeSet::from(["committed", "disconnected", "refused"]);
    assert_eq!(ends, expected);
}

/// The control: the same transfers, with the stale holder paused between two fenced writes.
#[tokio::test]
async fn the_statements_for_one_row_can_leave_a_debit_without_its_credit() {
    let mut database = open_accounts("transfer_control").await;
    let from = read_balance(&database, STALE_FENCE, 1).await.unwrap();
    let to = read_balance(&database, STALE_FENCE, 2).await.unwrap();
    let debit = write_balance(&database, STALE_FENCE, 1, from - 10);
    debit.await.unwrap();
    let overtaking = transfer(&mut database, CURRENT_FENCE, 2, 3, 1);
    overtaking.await.unwrap();
    let credit = write_balance(&database, STALE_FENCE, 2, to + 10);
    credit.await.unwrap_err();
    assert_eq!(balances(&database).await, [90, 99, 101]);
}
