//! A benchmark of one lock and release through the server, compared in the same run with a single
//! Redis and with the library:
//!
//!     cargo run --release -p redlock-serve --example cost
#![allow(clippy::disallowed_methods, reason = "measures real servers")]

use std::future::pending;
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use redlock_quorum::Redlock;
use redlock_quorum::testing::LocalCluster;
use redlock_resp::encode;
use redlock_serve::{Options, serve};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

type Error = Box<dyn std::error::Error + Send + Sync>;

const ROUNDS: usize = 30;
const ROUND: Duration = Duration::from_millis(300);
const RELEASE: &str =
    "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0";

/// How a benchmark client locks: with Redis commands over a connection, or through the library.
enum BenchClient {
    Commands(TcpStream),
    Library(Redlock),
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let (one, five) = (LocalCluster::start(1)?, LocalCluster::start(5)?);
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let server = listener.local_addr()?.to_string();
    let redlock = Redlock::builder().nodes(five.urls()).connect().await?;
    tokio::spawn(serve(
        redlock.clone(),
        listener,
        Options::default(),
        pending(),
    ));
    let redis = one.url(0).trim_start_matches("redis://").to_owned();
    // The tasks of one connection pipeline their requests.
    for (connections, tasks) in [(1, 1), (1, 32), (32, 1), (200, 1)] {
        let mut sides = Vec::new();
        for (name, address) in [
            ("one Redis", Some(&redis)),
            ("redlock serve", Some(&server)),
            ("library", None),
        ] {
            let mut clients = Vec::new();
            for connection in 0..connections {
                let side = match address {
                    Some(address) => {
                        let stream = TcpStream::connect(address).await?;
                        stream.set_nodelay(true)?;
                        BenchClient::Commands(stream)
                    }
                    None => BenchClient::Library(redlock.clone()),
                };
                let names = (0..tasks).map(|task| format!("lock:{connection}:{task}"));
                clients.push((names.collect::<Vec<_>>(), side));
            }
            sides.push((name, clients, Vec::new()));
        }
        // Interleave the sides, so that all of them see the same machine load.
        for _ in 0..ROUNDS {
            for (_, clients, times) in &mut sides {
                let until = Instant::now() + ROUND;
                let runs = clients
                    .iter_mut()
                    .map(|(names, side)| lock_until(until, names, side));
                times.extend(try_join_all(runs).await?.into_iter().flatten());
            }
        }
        for (name, _, mut times) in sides {
            times.sort_unstable();
            let (median, p99) = (times[times.len() / 2], times[times.len() * 99 / 100]);
            let rate = times.len() as f64 / (ROUND * ROUNDS as u32).as_secs_f64();
            println!(
                "{connections:>3} connections with {tasks:>2} tasks, {name:<14} median {median:>9.1?}, p99 {p99:>9.1?}, {rate:>6.0} a second"
            );
        }
    }
    Ok(())
}

/// Repeatedly locks and releases all names concurrently, until `until`. Returns the latency of each
/// lock with its release.
async fn lock_until(
    until: Instant,
    names: &[String],
    side: &mut BenchClient,
) -> Result<Vec<Duration>, Error> {
    let mut times = Vec::new();
    while Instant::now() < until {
        let began = Instant::now();
        match side {
            BenchClient::Commands(stream) => {
                let take = names
                    .iter()
                    .map(|name| encode(&["SET", name, "value", "NX", "PX", "10000"]));
                send_pipeline(stream, take.collect(), b"+OK\r\n").await?;
                let release = names
                    .iter()
                    .map(|name| encode(&["EVAL", RELEASE, "1", name, "value"]));
                send_pipeline(stream, release.collect(), b":1\r\n").await?;
            }
            BenchClient::Library(redlock) => {
                let locks = names.iter().map(|name| lock_once(redlock, name));
                try_join_all(locks).await?;
            }
        }
        times.extend(vec![began.elapsed(); names.len()]);
    }
    Ok(times)
}

async fn lock_once(redlock: &Redlock, name: &str) -> Result<(), Error> {
    redlock.mutex(name)?.try_lock().await?.release().await?;
    Ok(())
}

/// Sends the requests as one pipeline, and checks that each gets the `expected` reply.
async fn send_pipeline(
    stream: &mut TcpStream,
    requests: Vec<Vec<u8>>,
    expected: &[u8],
) -> Result<(), Error> {
    stream.write_all(&requests.concat()).await?;
    let expected = expected.repeat(requests.len());
    let mut replies = vec![0; expected.len()];
    stream.read_exact(&mut replies).await?;
    if replies == expected {
        Ok(())
    } else {
        Err(String::from_utf8_lossy(&replies).into())
    }
}
