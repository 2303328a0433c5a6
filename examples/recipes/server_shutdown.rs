use std::time::Duration;

use anyhow::Context as _;
use redlock_quorum::Redlock;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

pub async fn serve(redlock: Redlock, socket: TcpListener, app: axum::Router) -> anyhow::Result<()> {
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
    let requests = tokio::time::timeout(Duration::from_secs(20), server).await;
    redlock.drain(Duration::from_secs(5)).await;
    let served = requests.context("requests were still running")?;
    Ok(served??)
}
