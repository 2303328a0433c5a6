//! A stale holder and the current holder each make a read-modify-write. The tests pause both before
//! each request, in every order, and check that no accepted update is lost.
//!
//! `scripts/stores.sh` runs the tests, with a PostgreSQL server in `POSTGRES`, and the sockets of
//! two other servers in `MARIADB` and `MYSQL`.

mod mariadb;
#[path = "../../../../tests/support/named_block.rs"]
mod named_block;
mod outbox;
mod transfer;

use std::pin::pin;
use std::time::Duration;

use futures::future::maybe_done;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::throttle::{ThrottleConfig, ThrottledStore};
use redis::Cmd;
use redis::cluster::ClusterClient;
use redlock_quorum::testing::{ClusterMode, LocalCluster};
use redlock_quorum::{Guard, Redlock};
use redlock_stores::objects::{self, FencedObject};
use redlock_stores::postgres;
use tokio_postgres::{Client, NoTls};

const STALE: usize = 0;
const CURRENT: usize = 1;

/// Returns the guard of a lease that has expired, and the guard of the next holder.
async fn stale_and_current() -> [Guard; 2] {
    let nodes = LocalCluster::start(3).unwrap();
    let redlock = Redlock::connect(nodes.urls()).await.unwrap();
    let lock = || redlock.lock("lock:account").ttl(Duration::from_secs(2));
    let stale = lock().keep_alive(false).await.unwrap();
    let current = lock().await.unwrap();
    assert!(!stale.is_valid());
    [stale, current]
}

/// Every sequence of `steps` choices of the holder that continues.
fn orders(steps: usize) -> impl Iterator<Item = Vec<usize>> {
    (0..1 << steps).map(move |bits| (0..steps).map(|step| bits >> step & 1).collect())
}

/// The orders in which each holder takes two steps: its read and its write.
fn read_write_orders() -> impl Iterator<Item = Vec<usize>> {
    orders(4).filter(|order| order.iter().sum::<usize>() == 2)
}

/// A recipe for a row of PostgreSQL.
#[derive(Clone, Copy)]
enum Recipe {
    Documented,
    /// The control: only writes compare and stamp.
    StampOnWrite,
}

impl Recipe {
    /// Returns the balance, or `None` if the holder is refused.
    async fn read(self, database: &Client, fence: i64) -> Option<i64> {
        match self {
            Self::Documented => unless_stale(postgres::read_balance(database, fence, 7).await),
            Self::StampOnWrite => Some(stored_balance(database).await),
        }
    }

    /// Returns whether the write is accepted.
    async fn write(self, database: &Client, fence: i64, balance: i64) -> bool {
        match self {
            Self::Documented => {
                unless_stale(postgres::write_balance(database, fence, 7, balance).await).is_some()
            }
            Self::StampOnWrite => {
                let write = "UPDATE account SET balance = $2, fence = $1 WHERE fence <= $1";
                database.execute(write, &[&fence, &balance]).await.unwrap() == 1
            }
        }
    }

    /// Lets both holders withdraw 10 in this order. Returns whether an update was lost.
    async fn loses_update(self, database: &Client, guards: &[Guard; 2], order: &[usize]) -> bool {
        let reset = "TRUNCATE account; INSERT INTO account VALUES (7, 100)";
        database.batch_execute(reset).await.unwrap();
        let mut reads = [None; 2];
        let mut accepted = Vec::new();
        for &holder in order {
            let fence = guards[holder].fence();
            match reads[holder] {
                None => reads[holder] = Some(self.read(database, fence).await),
                Some(Some(balance)) => {
                    let is_accepted = self.write(database, fence, balance - 10).await;
                    accepted.extend(is_accepted.then_some(holder));
                }
                Some(None) => {}
            }
        }
        assert!(accepted.contains(&CURRENT), "{order:?}");
        stored_balance(database).await != 100 - 10 * accepted.len() as i64
    }
}

fn unless_stale<T>(result: Result<T, postgres::Error>) -> Option<T> {
    match result {
        Err(postgres::Error::Stale) => None,
        result => Some(result.unwrap()),
    }
}

async fn stored_balance(database: &Client) -> i64 {
    let row = database.query_one("SELECT balance FROM account", &[]).await;
    row.unwrap().get(0)
}

#[tokio::test]
async fn postgres_loses_no_update_if_reads_store_the_fencing_token() {
    let database = connect_postgres("orders").await;
    database.batch_execute(postgres::TABLE).await.unwrap();
    let guards = stale_and_current().await;
    let mut lost_by_control = Vec::new();
    for order in read_write_orders() {
        let is_lost = Recipe::Documented.loses_update(&database, &guards, &order);
        assert!(!is_lost.await, "{order:?}");
        let is_lost = Recipe::StampOnWrite.loses_update(&database, &guards, &order);
        if is_lost.await {
            lost_by_control.push(order);
        }
    }
    assert!(lost_by_control.contains(&vec![STALE, CURRENT, STALE, CURRENT]));
}

/// The SQL statement with this name in the manual.
fn statement(name: &str) -> &'static str {
    let page = include_str!("../../../../docs/fencing.md");
    named_block::named_block(page, name).trim_end()
}

#[test]
fn documented_postgres_statements_match_the_tested_ones() {
    assert_eq!(statement("postgres-read"), postgres::READ);
    assert_eq!(statement("postgres-write"), postgres::WRITE);
    assert_eq!(statement("postgres-read-two"), postgres::READ_TWO);
    let begin = format!("BEGIN; {}", postgres::TIMEOUT);
    assert_eq!(statement("postgres-begin"), begin);
}

/// Connects to PostgreSQL. Each test has its table in a schema of its own.
async fn connect_postgres(schema: &str) -> Client {
    let server = std::env::var("POSTGRES").expect("scripts/stores.sh sets POSTGRES");
    let (database, connection) = tokio_postgres::connect(&server, NoTls).await.unwrap();
    tokio::spawn(connection);
    let setup = format!("CREATE SCHEMA IF NOT EXISTS {schema}; SET search_path = {schema}");
    database.batch_execute(&setup).await.unwrap();
    database
}

#[tokio::test]
async fn postgres_refuses_a_stale_upsert_and_a_stale_single_write() {
    let upsert = statement("postgres-upsert");
    let write = statement("postgres-single-write");
    let database = connect_postgres("variants").await;
    database.batch_execute(postgres::TABLE).await.unwrap();
    for (fence, rows) in [(2_i64, 1), (1, 0), (3, 1), (2, 0), (3, 1)] {
        let read = database.query(upsert, &[&fence, &7_i64]).await;
        assert_eq!(read.unwrap().len(), rows);
    }
    for (fence, rows) in [(2_i64, 0), (4, 1), (3, 0), (4, 1)] {
        let written = database.execute(write, &[&fence, &7_i64, &90_i64]).await;
        assert_eq!(written.unwrap(), rows);
    }
}

#[tokio::test]
async fn postgres_accepts_the_current_holder_after_a_serialization_error() {
    let stale = connect_postgres("isolation").await;
    let current = connect_postgres("isolation").await;
    let setup = format!("{}; INSERT INTO account VALUES (7, 100)", postgres::TABLE);
    stale.batch_execute(&setup).await.unwrap();
    let begin = "ROLLBACK; BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT * FROM account";
    current.batch_execute(begin).await.unwrap();
    postgres::read_balance(&stale, 1, 7).await.unwrap();
    let refused = current.query(postgres::READ, &[&2_i64, &7_i64]).await;
    assert_eq!(refused.unwrap_err().code().unwrap().code(), "40001");
    current.batch_execute(begin).await.unwrap();
    assert_eq!(postgres::read_balance(&current, 2, 7).await.unwrap(), 100);
}

/// Pauses a holder after its write in an open transaction. Returns the balance that the next holder
/// reads, or `None` if the row is still locked after the default TTL.
async fn read_beside_paused_writer(schema: &str, begin: &str) -> Option<i64> {
    let paused = connect_postgres(schema).await;
    let next = connect_postgres(schema).await;
    let setup = format!("{}; INSERT INTO account VALUES (7, 100)", postgres::TABLE);
    paused.batch_execute(&setup).await.unwrap();
    postgres::read_balance(&paused, 1, 7).await.unwrap();
    paused.batch_execute(begin).await.unwrap();
    postgres::write_balance(&paused, 1, 7, 90).await.unwrap();

    let reading = postgres::read_balance(&next, 2, 7);
    let read = tokio::time::timeout(Duration::from_secs(10), reading).await;
    let resumed = paused.batch_execute("COMMIT").await;
    assert_eq!(resumed.is_err(), read.is_ok(), "{schema}: {resumed:?}");
    read.ok().map(Result::unwrap)
}

#[tokio::test]
async fn postgres_rolls_back_a_writer_that_is_paused_in_its_transaction() {
    let documented = read_beside_paused_writer("timeout", statement("postgres-begin"));
    let control = read_beside_paused_writer("no_timeout", "BEGIN");
    assert_eq!(tokio::join!(documented, control), (Some(100), None));
}

/// How long a request to the object store waits before it takes effect.
const REQUEST_DELAY: Duration = Duration::from_millis(1);

/// Appends the holder's number to the object. Returns whether the write is accepted.
async fn append(store: &ThrottledStore<InMemory>, path: &Path, fence: i64, holder: usize) -> bool {
    let appended = async {
        let (mut object, mut data) = FencedObject::open(store, path, fence).await?;
        data.push(holder as u8);
        object.write(&data).await
    };
    match appended.await {
        Err(objects::Error::Stale) => false,
        appended => appended.map(|()| true).unwrap(),
    }
}

/// A holder's future sleeps before each request, so each poll after a sleep makes one request. Ten
/// steps cover both holders, including the repeated stamps.
#[tokio::test]
async fn a_fenced_object_loses_no_update_in_any_interleaving_of_two_holders() {
    let fences = stale_and_current().await.map(|guard| guard.fence());
    tokio::time::pause();
    let delays = ThrottleConfig {
        wait_get_per_call: REQUEST_DELAY,
        wait_put_per_call: REQUEST_DELAY,
        ..ThrottleConfig::default()
    };
    let path = Path::from("log");
    let mut outcomes = Vec::new();
    for exists in [false, true] {
        for order in orders(10) {
            let store = ThrottledStore::new(InMemory::new(), delays);
            if exists {
                FencedObject::open(&store, &path, 0).await.unwrap();
            }
            let stale = pin!(maybe_done(append(&store, &path, fences[STALE], STALE)));
            let current = pin!(maybe_done(append(&store, &path, fences[CURRENT], CURRENT)));
            let mut holders = [stale, current];
            for &holder in [STALE, CURRENT].iter().chain(&order) {
                let _ = futures::poll!(&mut holders[holder]);
                tokio::time::sleep(REQUEST_DELAY * 2).await;
            }
            let mut accepted = Vec::new();
            for (number, mut holder) in (0..).zip(holders) {
                holder.as_mut().await;
                if holder.take_output().unwrap() {
                    accepted.push(number);
                }
            }
            let (_, data) = FencedObject::open(&store, &path, i64::MAX).await.unwrap();
            assert_eq!(data, accepted, "{order:?}");
            outcomes.push(accepted);
        }
    }
    outcomes.sort();
    outcomes.dedup();
    assert_eq!(outcomes, [&[0, 1][..], &[1]]);
}

/// The library's own tests have no Cluster client, which has to route the script by the stamp's key.
#[tokio::test]
async fn a_cluster_client_routes_fenced_commands_to_the_master_of_their_slot() {
    let cluster = LocalCluster::builder().nodes(3);
    let cluster = cluster.cluster_mode(ClusterMode::Joined { masters: 3 });
    let cluster = cluster.start().unwrap();
    let client = ClusterClient::new([("127.0.0.1", cluster.port(0))]).unwrap();
    let mut connection = client.get_async_connection().await.unwrap();
    let guards = stale_and_current().await;
    // These tags belong to different masters.
    for tag in ["a", "b", "c"] {
        let increment = Cmd::incr(format!("{{{tag}}}:count"), 1);
        let mut counts = Vec::new();
        for holder in [STALE, CURRENT, STALE, CURRENT] {
            let fenced = guards[holder].fenced(format!("{{{tag}}}:fence")).unwrap();
            let count = fenced.query_async::<i64>(&increment, &mut connection).await;
            counts.push(count.map_err(|error| error.is_stale()));
        }
        assert_eq!(counts, [Ok(1), Ok(2), Err(true), Ok(3)]);
    }
}
