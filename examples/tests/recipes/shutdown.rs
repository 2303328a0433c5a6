//! Servers and workers that get SIGTERM.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, UNIX_EPOCH};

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

use crate::recipes::billing_job::{schedule_billing, stop_jobs};
use crate::recipes::detached_work::update_order;
use crate::recipes::leader_loop::relay_outbox;
use crate::recipes::server_shutdown::serve;
use crate::recipes::worker_shutdown::drain_on_sigterm;
use crate::{PATIENCE, connect};

/// A signal reaches all tests of this process, so these tests take turns.
static SIGNALS: Mutex<()> = Mutex::const_new(());
const SECOND: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

async fn request(server: SocketAddr, order: u32) -> String {
    let mut stream = TcpStream::connect(server).await.unwrap();
    let request = format!("GET /{order} HTTP/1.0\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

/// Sends SIGTERM, and waits until the server refuses connections.
async fn terminate(server: SocketAddr) {
    kill_process(getpid(), Signal::TERM).unwrap();
    let closed = timeout(PATIENCE, async {
        while TcpStream::connect(server).await.is_ok() {
            sleep(POLL_INTERVAL).await;
        }
    });
    closed.await.expect("the listener closes");
}

/// At the signal, half of 50 requests hold or await a lock, and the others have yet to ask for one.
/// The bug: the server drained first, so only the holders could succeed.
#[tokio::test]
async fn no_accepted_request_fails_during_a_shutdown() {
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
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    let app = Router::new().route("/{order}", get(handler));
    let server = tokio::spawn(serve(redlock.clone(), socket, app, async { Ok(()) }));
    let mut requests = JoinSet::new();
    for order in 0..50 {
        requests.spawn(request(address, order));
        arrivals.recv().await.unwrap();
    }

    terminate(address).await;
    proceed.send(true).unwrap();
    let responses = requests.join_all().await;
    let done = responses.iter().filter(|it| it.ends_with("done"));
    assert_eq!(done.count(), 50);
    server.await.unwrap().unwrap();
    assert!(redlock.is_draining());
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
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    let app = Router::new().route("/7", get(handler));
    let server = tokio::spawn(serve(redlock, socket, app, async { Ok(()) }));
    tokio::spawn(request(address, 7));
    locks.recv().await.unwrap();

    terminate(address).await;
    tokio::time::pause();
    let grace_period = Duration::from_secs(30);
    let result = timeout(grace_period, server).await.unwrap().unwrap();
    assert!(result.is_err());
    let other = cluster.connect().await;
    let refused = other.try_lock("lock:order").await.unwrap_err();
    assert!(refused.is_contended());
}

/// Sends SIGTERM to a server whose periodic job, and the task of a caller that has hung up, need
/// these times to finish. Returns the server's result, and how many of the two have finished.
async fn shut_down_during(job_time: Duration, task_time: Duration) -> (anyhow::Result<()>, usize) {
    let cluster = InProcessCluster::new();
    let redlock = cluster.connect().await;
    let (report, mut events) = mpsc::unbounded_channel();
    let (proceed, may_proceed) = watch::channel(false);
    let work = async move |time| {
        report.send("begin")?;
        may_proceed.clone().wait_for(|may| *may).await?;
        sleep(time).await;
        Ok(report.send("end")?)
    };
    let order = work.clone();
    let order = update_order(&redlock, async move { order(task_time).await });
    tokio::select! {
        result = order => panic!("{result:?}"),
        _ = events.recv() => {}
    }
    let jobs = cluster.connect().await;
    let job = jobs.periodic_job("lock:report").unwrap();
    let schedule = job.run_every(SECOND, async move |_, _| work(job_time).await);
    let stop = stop_jobs(jobs, tokio::spawn(schedule.unwrap()));
    events.recv().await.unwrap();
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    let server = tokio::spawn(serve(redlock, socket, Router::new(), stop));
    request(address, 0).await;

    terminate(address).await;
    tokio::time::pause();
    proceed.send(true).unwrap();
    let grace_period = Duration::from_secs(30);
    let result = timeout(grace_period, server).await.unwrap().unwrap();
    tokio::time::resume();
    (result, events.len())
}

/// The bug: work outside of a request had only 5 s.
#[tokio::test]
async fn periodic_and_detached_work_gets_the_time_that_the_requests_leave() {
    let _turn = SIGNALS.lock().await;
    let (result, finished) = shut_down_during(SECOND * 15, SECOND * 15).await;
    result.unwrap();
    assert_eq!(finished, 2);
}

/// The bug: the server exited with 0.
#[tokio::test]
async fn a_server_that_cuts_work_off_fails_and_names_the_locks() {
    let _turn = SIGNALS.lock().await;
    for (job_time, task_time, lock) in [(60, 15, "lock:report"), (15, 60, "lock:order:7")] {
        let (result, finished) = shut_down_during(SECOND * job_time, SECOND * task_time).await;
        let error = result.unwrap_err().to_string();
        assert!(error.contains(lock), "{error}");
        assert_eq!(finished, 1);
    }
}

/// A server with the billing job, and with an event stream that never ends.
struct BillingServer {
    redlock: Redlock,
    jobs: Redlock,
    address: SocketAddr,
    task: JoinHandle<anyhow::Result<()>>,
}

impl BillingServer {
    /// Starts the server at this second of a minute.
    async fn start(cluster: &InProcessCluster, second: u64) -> Self {
        let now = cluster.now().duration_since(UNIX_EPOCH).unwrap().as_secs();
        let start = now.next_multiple_of(60) + second;
        tokio::time::pause();
        sleep(Duration::from_secs(start - now)).await;
        let redlock = cluster.connect().await;
        let jobs = cluster.connect().await;
        tokio::time::resume();
        let schedule = schedule_billing(&jobs, redlock.clone()).unwrap();
        let stop = stop_jobs(jobs.clone(), schedule);
        let events = async || Body::from_stream(futures::stream::pending::<io::Result<String>>());
        let app = Router::new().route("/events", get(events));
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        let task = tokio::spawn(serve(redlock.clone(), socket, app, stop));
        Self {
            redlock,
            jobs,
            address,
            task,
        }
    }

    async fn open_stream(&self) -> TcpStream {
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        let request = b"GET /events HTTP/1.1\r\nHost: localhost\r\n\r\n";
        stream.write_all(request).await.unwrap();
        stream.read_u8().await.unwrap();
        stream
    }
}

/// At the signal, the run has its first account ahead of it, and the server has no request.
/// The bug: one client served the schedule and the job's locks, and refused those during its drain.
#[tokio::test]
async fn a_job_that_takes_other_locks_finishes_its_run_after_sigterm() {
    let _turn = SIGNALS.lock().await;
    let cluster = InProcessCluster::new();
    cluster.take("lock:account:0");
    let server = BillingServer::start(&cluster, 1).await;
    request(server.address, 0).await;
    let running = timeout(PATIENCE, async {
        while server.jobs.holder("lock:billing").await.unwrap().is_none() {
            sleep(POLL_INTERVAL).await;
        }
    });
    running.await.unwrap();

    terminate(server.address).await;
    tokio::time::pause();
    cluster.remove("lock:account:0");
    server.task.await.unwrap().unwrap();
    assert_eq!(server.redlock.stats().attempts.won, 20, "billed accounts");
}

/// The stream keeps the server from draining for 25 s, and a tick comes 24 s after its start.
/// The bug: the server claimed that tick, and cancelled the run at its deadline.
#[tokio::test]
async fn a_server_with_an_open_stream_leaves_the_ticks_after_sigterm_to_other_replicas() {
    let _turn = SIGNALS.lock().await;
    let cluster = InProcessCluster::new();
    let server = BillingServer::start(&cluster, 36).await;
    let _stream = server.open_stream().await;

    terminate(server.address).await;
    tokio::time::pause();
    let error = server.task.await.unwrap().unwrap_err();
    assert_eq!(error.to_string(), "requests were still running");
    let other = cluster.connect().await;
    schedule_billing(&cluster.connect().await, other.clone()).unwrap();
    sleep(Duration::from_secs(10)).await;
    assert_eq!(other.stats().attempts.won, 20, "billed accounts");
}

#[tokio::test]
async fn sigterm_stops_leader_and_follower_cleanly_and_frees_the_lock() {
    let _turn = SIGNALS.lock().await;
    let cluster = LocalCluster::start(3).unwrap();
    let mut tasks = JoinSet::new();
    for _ in 0..2 {
        let redlock = connect(cluster.urls()).await;
        tasks.spawn(drain_on_sigterm(redlock.clone(), async { Ok(()) }));
        tasks.spawn(async move { relay_outbox(&redlock).await });
    }
    let observer = connect(cluster.urls()).await;
    let elected = timeout(PATIENCE, async {
        while !matches!(observer.holder("lock:outbox").await, Ok(Some(_))) {
            sleep(POLL_INTERVAL).await;
        }
    });
    elected.await.unwrap();

    kill_process(getpid(), Signal::TERM).unwrap();
    for result in timeout(PATIENCE, tasks.join_all()).await.unwrap() {
        result.unwrap();
    }
    assert_eq!(observer.holder("lock:outbox").await.unwrap(), None);
}

/// Sends SIGTERM, and waits until the client of the schedules drains.
async fn terminate_worker(jobs: &Redlock) {
    kill_process(getpid(), Signal::TERM).unwrap();
    let draining = timeout(PATIENCE, async {
        while !jobs.is_draining() {
            sleep(POLL_INTERVAL).await;
        }
    });
    draining.await.unwrap();
}

/// Sends SIGTERM to a worker whose billing job waits 8 s for its first account, and whose own work
/// needs `work_time`. Returns the worker's result, and the number of billed accounts.
async fn stop_worker_during(work_time: Duration) -> (anyhow::Result<()>, u64) {
    let cluster = InProcessCluster::new();
    let redlock = cluster.connect().await;
    let jobs = cluster.connect().await;
    let other = cluster.connect().await;
    let account = other.lock("lock:account:0").await.unwrap();
    let work = redlock.lock("lock:work").await.unwrap();
    let stop = stop_jobs(
        jobs.clone(),
        schedule_billing(&jobs, redlock.clone()).unwrap(),
    );
    let worker = tokio::spawn(drain_on_sigterm(redlock.clone(), stop));
    tokio::time::pause();
    while jobs.holder("lock:billing").await.unwrap().is_none() {
        sleep(SECOND / 10).await;
    }
    tokio::time::resume();

    terminate_worker(&jobs).await;
    tokio::time::pause();
    for (guard, time) in [(account, SECOND * 8), (work, work_time)] {
        tokio::spawn(async move {
            sleep(time).await;
            drop(guard);
        });
    }
    let grace_period = Duration::from_secs(30);
    let result = timeout(grace_period, worker).await.unwrap().unwrap();
    tokio::time::resume();
    (result, redlock.stats().attempts.won - 1)
}

#[tokio::test]
async fn a_worker_finishes_its_periodic_job_and_its_work_after_sigterm() {
    let _turn = SIGNALS.lock().await;
    let (result, billed) = stop_worker_during(SECOND * 20).await;
    result.unwrap();
    assert_eq!(billed, 20);
}

/// With a timeout of its own for each drain, the worker would need 35 s.
#[tokio::test]
async fn both_drains_of_a_worker_end_within_the_grace_period() {
    let _turn = SIGNALS.lock().await;
    let (result, billed) = stop_worker_during(SECOND * 60).await;
    let error = result.unwrap_err().to_string();
    assert!(error.contains("lock:work"), "{error}");
    assert_eq!(billed, 20);
}

/// A run that uses up the deadline also cuts off the worker's own work.
#[tokio::test]
async fn a_worker_reports_a_cancelled_run_as_the_cause() {
    let _turn = SIGNALS.lock().await;
    let cluster = InProcessCluster::new();
    let redlock = cluster.connect().await;
    let jobs = cluster.connect().await;
    let _work = redlock.lock("lock:work").await.unwrap();
    let (report, mut events) = mpsc::unbounded_channel();
    let job = jobs.periodic_job("lock:report").unwrap();
    let schedule = job.run_every(SECOND, async move |_, _| {
        report.send("begin")?;
        std::future::pending::<anyhow::Result<()>>().await
    });
    let stop = stop_jobs(jobs.clone(), tokio::spawn(schedule.unwrap()));
    let worker = tokio::spawn(drain_on_sigterm(redlock, stop));
    events.recv().await.unwrap();

    terminate_worker(&jobs).await;
    tokio::time::pause();
    let error = worker.await.unwrap().unwrap_err().to_string();
    assert!(error.contains("lock:report"), "{error}");
}
