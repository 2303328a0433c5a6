use std::time::Duration;

use anyhow::ensure;
use axum::{Router, http::StatusCode, routing::get};
use redlock_quorum::{Drained, Redlock};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

use crate::{bill, relay_outbox}; // your work, which may take other locks

const SECOND: Duration = Duration::from_secs(1);

pub async fn serve(redlock: Redlock, socket: TcpListener, app: Router) -> anyhow::Result<()> {
    let mut sigterm = signal(SignalKind::terminate())?;

    let client = redlock.clone();
    let schedule = redlock
        .periodic_job("lock:billing")?
        .max_wait(5 * SECOND)
        .max_hold(15 * SECOND)
        .run_every(60 * SECOND, async move |tick, _| bill(&client, tick).await)?;
    let schedule = tokio::spawn(schedule);

    let client = redlock.clone();
    let leader = tokio::spawn(async move { relay_outbox(&client).await });

    let client = redlock.clone();
    let ready = get(async move || match client.is_draining() {
        true => StatusCode::SERVICE_UNAVAILABLE,
        false => StatusCode::OK,
    });
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let server = axum::serve(socket, app.route("/ready", ready));
    let server = server.with_graceful_shutdown(async { drop(stopped.await) });
    let server = tokio::spawn(server.into_future());

    let delay = tokio::select! {
        _ = sigterm.recv() => 5 * SECOND, // until the load balancer has seen the 503
        _ = tokio::signal::ctrl_c() => Duration::ZERO,
    };
    let requests = async {
        tokio::time::sleep(delay).await;
        drop(stop); // closes the listener
        let _ = server.await;
    };
    let drained = redlock.drain_after(25 * SECOND, requests).await;
    schedule.await?; // logs the result of the last run
    ensure!(drained == Drained::InTime, "work was cut off: {drained:?}");
    leader.await?
}
