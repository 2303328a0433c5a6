//! Servers and workers that get SIGTERM.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::Router;
use axum::body::Body;
use axum::extract::Path;
use axum::routing::get;
use redlock_quorum::Redlock;
use redlock_quorum::testing::{InProcessCluster, LocalCluster};
use rustix::process::{Signal, getpid, kill_process};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{sleep, timeout};

use crate::recipes::detached_work::update_order;
use crate::recipes::leader_loop::relay_outbox;
use crate::recipes::server_shutdown::serve;
use crate::recipes::worker_shutdown::drain_on_sigterm;
use crate::{PATIENCE, connect};

/// A signal reaches all tests of this process, so these tests take turns.
static SIGNALS: Mutex<()> = Mutex::const_new(());
const SECOND: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const GRACE_PERIOD: Duration = Duration::from_secs(30);
/// The run of the periodic job waits while a test holds this lock.
const FIRST_ACCOUNT: &str = "lock:account:0";

/// The periodic job of the server recipe. It takes 2 s, and leaves a lock behind as its result.
pub(crate) async fn bill(redlock: &Redlock, _tick: SystemTime) -> anyhow::Result<()> {
    for account in 0..20 {
        let guard = redlock.lock(format!("lock:account:{account}")).await?;
        sleep(SECOND / 10).await;
        guard.finish().await?;
    }
    let billed = redlock.lock("billed").await?;
    Ok(billed.leave(GRACE_PERIOD).await?)
}

/// The server recipe, running in a task.
struct Server {
    redlock: Redlock,
    address: SocketAddr,
    task: JoinHandle<anyhow::Result<()>>,
}

impl Server {
    /// Returns when the server is ready, and so handles signals.
    async fn start(redlock: &Redlock, app: Router) -> Self {
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        let task = tokio::spawn(serve(redlock.clone(), socket, app));
        assert!(request(address, "ready").await.contains("200 OK"));
        Self {
            redlock: redlock.clone(),
            address,
            task,
        }
    }

    /// Pauses the time, and returns the server's result.
    async fn exit(self) -> anyhow::Result<()> {
        tokio::time::pause();
        let result = timeout(GRACE_PERIOD, self.task).await.unwrap().unwrap();
        tokio::time::resume();
        result
    }
}

async fn request(server: SocketAddr, path: impl std::fmt::Display) -> String {
    let mut stream = TcpStream::connect(server).await.unwrap();
    let request = format!("GET /{path} HTTP/1.0\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

async fn wait_until(mut is_true: impl AsyncFnMut() -> bool) {
    let polling = async {
        while !is_true().await {
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(PATIENCE, polling).await.unwrap();
}

/// Sends SIGTERM, and waits until the recipe has received it.
async fn terminate(redlock: &Redlock) {
    kill_process(getpid(), Signal::TERM).unwrap();
    wait_until(async || redlock.is_draining()).await;
}

async fn is_held(redlock: &Redlock, name: &str) -> bool {
    matches!(redlock.holder(name).await, Ok(Some(_)))
}

/// Connects at this second of a minute. After second 30, a schedule begins with the next minute.
async fn connect_at(cluster: &InProcessCluster, second: u64) -> Redlock {
    let now = cluster.now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let start = now.next_multiple_of(60) + second;
    tokio::time::pause();
    sleep(Duration::from_secs(start - now)).await;
    let redlock = cluster.connect().await;
    tokio::time::resume();
    redlock
}

/// At the signal, half of 50 requests hold or await a lock, and the others have yet to ask for one.
/// They all continue only when the listener is closed.
#[tokio::test]
async fn the_probe_fails_before_the_listener_closes_and_no_accepted_request_fails() {
    let _turn = SIGNALS.lock().await;
    let cluster = LocalCluster::start(3).unwrap();
    let redlock = connect(cluster.urls()).await;
    let (arrived, mut arrivals) = mpsc::unbounded_channel();
    let (proceed, may_proceed) = watch::channel(false);
    let client = redlock.clone();
    let handler = move |Path(order): Path<u32>| async move {
        let mut may_proceed = may_proceed;
        arrived.send(()).unwrap();
        if order >= 25 {
            may_proceed.wait_for(|may| *may).await.unwrap();
        }
        let Ok(guard) = client.lock(format!("lock:order:{}", order % 5)).await else {
            return "refused";
        };
        may_proceed.wait_for(|may| *may).await.unwrap();
        guard.finish().await.map_or("lost", |()| "done")
    };
    let server = Server::start(&redlock, Router::new().route("/{order}", get(handler))).await;
    let mut requests = JoinSet::new();
    for order in 0..50 {
        requests.spawn(request(server.address, order));
        arrivals.recv().await.unwrap();
    }

    terminate(&redlock).await;
    assert!(request(server.address, "ready").await.contains("503"));
    wait_until(async || TcpStream::connect(server.address).await.is_err()).await;
    proceed.send(true).unwrap();
    let responses = requests.join_all().await;
    let done = responses.iter().filter(|it| it.ends_with("done"));
    assert_eq!(done.count(), 50);
    server.task.await.unwrap().unwrap();
}

#[tokio::test]
async fn a_hung_request_neither_blocks_the_shutdown_nor_has_its_key_removed() {
    let _turn = SIGNALS.lock().await;
    let cluster = InProcessCluster::new();
    let redlock = cluster.connect().await;
    let (locked, mut locks) = mpsc::unbounded_channel();
    let client = redlock.clone();
    let handler = move || async move {
        let _guard = client.lock("lock:order").await.unwrap();
        locked.send(()).unwrap();
        std::future::pending::<()>().await;
    };
    let server = Server::start(&redlock, Router::new().route("/7", get(handler))).await;
    tokio::spawn(request(server.address, 7));
    locks.recv().await.unwrap();

    terminate(&redlock).await;
    let error = server.exit().await.unwrap_err().to_string();
    assert!(error.contains("lock:order"), "{error}");
    assert!(is_held(&cluster.connect().await, "lock:order").await);
}

#[tokio::test]
async fn ctrl_c_stops_a_server_and_frees_its_leadership() {
    let _turn = SIGNALS.lock().await;
    let cluster = InProcessCluster::new();
    let other = cluster.connect().await;
    let server = Server::start(&cluster.connect().await, Router::new()).await;
    wait_until(async || is_held(&other, "lock:outbox").await).await;

    kill_process(getpid(), Signal::INT).unwrap();
    wait_until(async || server.redlock.is_draining()).await;
    server.exit().await.unwrap();
    assert!(!is_held(&other, "lock:outbox").await);
}

/// The caller of a request has hung up, and its task continues.
#[tokio::test]
async fn detached_work_gets_the_time_that_the_requests_leave_and_is_named_if_it_is_cut_off() {
    let _turn = SIGNALS.lock().await;
    for (seconds, is_in_time) in [(15, true), (60, false)] {
        let cluster = InProcessCluster::new();
        let redlock = cluster.connect().await;
        let (report, mut events) = mpsc::unbounded_channel();
        let (proceed, mut may_proceed) = watch::channel(false);
        let order = update_order(&redlock, async move {
            report.send("begin")?;
            may_proceed.wait_for(|may| *may).await?;
            sleep(SECOND * seconds).await;
            Ok(report.send("end")?)
        });
        tokio::select! {
            result = order => panic!("{result:?}"),
            _ = events.recv() => {}
        }
        let server = Server::start(&redlock, Router::new()).await;

        terminate(&redlock).await;
        proceed.send(true).unwrap();
        let error = server.exit().await.err().map(|error| error.to_string());
        assert_eq!(error.is_none(), is_in_time, "{error:?}");
        assert!(error.is_none_or(|error| error.contains("lock:order:7")));
        assert_eq!(events.try_recv().is_ok(), is_in_time);
    }
}

/// The run gets its first account only after the listener has closed.
#[tokio::test]
async fn a_job_that_takes_other_locks_finishes_its_run_after_sigterm() {
    let _turn = SIGNALS.lock().await;
    let cluster = InProcessCluster::new();
    let other = connect_at(&cluster, 1).await;
    let account = other.lock(FIRST_ACCOUNT).await.unwrap();
    let server = Server::start(&cluster.connect().await, Router::new()).await;
    wait_until(async || is_held(&other, "lock:billing").await).await;

    terminate(&server.redlock).await;
    tokio::spawn(async move {
        sleep(SECOND * 8).await;
        drop(account);
    });
    server.exit().await.unwrap();
    assert!(is_held(&other, "billed").await);
    assert!(!is_held(&other, "lock:outbox").await);
}

/// The stream keeps the server from draining for 25 s, and a tick comes 24 s after its start.
#[tokio::test]
async fn a_server_with_an_open_stream_leaves_the_ticks_after_sigterm_to_other_replicas() {
    let _turn = SIGNALS.lock().await;
    let cluster = InProcessCluster::new();
    let redlock = connect_at(&cluster, 36).await;
    let events = async || Body::from_stream(futures::stream::pending::<io::Result<String>>());
    let server = Server::start(&redlock, Router::new().route("/events", get(events))).await;
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    let request = b"GET /events HTTP/1.1\r\nHost: localhost\r\n\r\n";
    stream.write_all(request).await.unwrap();
    stream.read_u8().await.unwrap();

    terminate(&redlock).await;
    let error = server.exit().await.unwrap_err().to_string();
    assert!(error.starts_with("work was cut off"), "{error}");
    let other = cluster.connect().await;
    let _successor = Server::start(&other, Router::new()).await;
    tokio::time::pause();
    sleep(SECOND * 10).await;
    assert!(is_held(&other, "billed").await);
}

#[tokio::test]
async fn sigterm_stops_leader_and_follower_cleanly_and_frees_the_lock() {
    let _turn = SIGNALS.lock().await;
    let cluster = LocalCluster::start(3).unwrap();
    let mut tasks = JoinSet::new();
    for _ in 0..2 {
        let redlock = connect(cluster.urls()).await;
        tasks.spawn(drain_on_sigterm(redlock.clone()));
        tasks.spawn(async move { relay_outbox(&redlock).await });
    }
    let observer = connect(cluster.urls()).await;
    wait_until(async || is_held(&observer, "lock:outbox").await).await;

    kill_process(getpid(), Signal::TERM).unwrap();
    for result in timeout(PATIENCE, tasks.join_all()).await.unwrap() {
        result.unwrap();
    }
    assert_eq!(observer.holder("lock:outbox").await.unwrap(), None);
}

/// Sends SIGTERM to a worker whose periodic job waits `job_wait` for its first account, and whose own
/// work needs `work_time`. Returns the worker's result, and whether the job has finished.
async fn stop_worker_during(job_wait: Duration, work_time: Duration) -> (anyhow::Result<()>, bool) {
    let cluster = InProcessCluster::new();
    let other = connect_at(&cluster, 1).await;
    let redlock = cluster.connect().await;
    let account = other.lock(FIRST_ACCOUNT).await.unwrap();
    let work = redlock.lock("lock:work").await.unwrap();
    let worker = tokio::spawn(drain_on_sigterm(redlock.clone()));
    let client = redlock.clone();
    let job = redlock.periodic_job("lock:billing").unwrap();
    let schedule = job.run_every(SECOND * 60, async move |tick, _| bill(&client, tick).await);
    tokio::spawn(schedule.unwrap());
    wait_until(async || is_held(&other, "lock:billing").await).await;

    terminate(&redlock).await;
    tokio::time::pause();
    for (guard, time) in [(account, job_wait), (work, work_time)] {
        tokio::spawn(async move {
            sleep(time).await;
            drop(guard);
        });
    }
    let result = timeout(GRACE_PERIOD, worker).await.unwrap().unwrap();
    let is_billed = is_held(&other, "billed").await;
    tokio::time::resume();
    (result, is_billed)
}

#[tokio::test]
async fn a_worker_finishes_its_periodic_job_and_its_work_after_sigterm() {
    let _turn = SIGNALS.lock().await;
    let (result, is_billed) = stop_worker_during(SECOND * 8, SECOND * 20).await;
    result.unwrap();
    assert!(is_billed);
}

/// With a timeout of its own for each step, the worker would need 35 s in the first case.
#[tokio::test]
async fn a_worker_ends_within_the_grace_period_and_names_the_work_that_it_cuts_off() {
    let _turn = SIGNALS.lock().await;
    for (job_wait, work_time, lock) in [(8, 60, "lock:work"), (60, 20, "lock:billing")] {
        let (result, is_billed) = stop_worker_during(SECOND * job_wait, SECOND * work_time).await;
        let error = result.unwrap_err().to_string();
        assert!(error.contains(lock), "{error}");
        assert_eq!(is_billed, lock == "lock:work");
    }
}
