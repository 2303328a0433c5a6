use std::time::Duration;

use anyhow::{Context as _, ensure};
use redlock_quorum::{Drained, Redlock};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, timeout_at};

pub async fn serve(
    redlock: Redlock,
    socket: TcpListener,
    app: axum::Router,
    stop_jobs: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    let mut sigterm = signal(SignalKind::terminate())?;
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let server = axum::serve(socket, app).with_graceful_shutdown(async {
        let _ = stopped.await;
    });
    let server = tokio::spawn(server.into_future());
    tokio::select! {
        _ = sigterm.recv() => {}
        _ = tokio::signal::ctrl_c() => {}
    }

    drop(stop); // closes the listener
    let deadline = Instant::now() + Duration::from_secs(25);
    let (requests, jobs) = tokio::join!(timeout_at(deadline, server), stop_jobs);
    let drained = redlock.drain(deadline - Instant::now()).await;
    requests.context("requests were still running")???;
    ensure!(drained == Drained::InTime, "work was cut off: {drained:?}");
    jobs
}
