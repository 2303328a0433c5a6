//! Prometheus metrics of the server and of the library's client, and the HTTP endpoint that exposes
//! them.

use std::time::{Duration, Instant};

use metrics::{counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram};
use metrics_exporter_prometheus::{BuildError, Matcher, PrometheusBuilder, PrometheusHandle};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::error_replies::Refusal;
use redlock_resp::Reply;

const COMMANDS_METRIC: &str = "redlock_serve_commands_total";
const LATENCY_METRIC: &str = "redlock_serve_command_seconds";
const CONNECTIONS_METRIC: &str = "redlock_serve_connections";
const REFUSALS_METRIC: &str = "redlock_serve_refused_total";

const BUCKETS: [f64; 12] = [
    0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5,
];

/// Interval of the recorder's upkeep, which aggregates samples even if the metrics are never
/// scraped.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);
/// Timeout for one HTTP request for the metrics page.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(5);

/// The metrics page that Prometheus scrapes.
pub struct Page(PrometheusHandle);

impl Page {
    /// Installs the global metrics recorder of this process. Call this before connecting to the
    /// nodes, because metrics that are recorded earlier are lost.
    ///
    /// # Errors
    ///
    /// Another recorder is already installed.
    pub fn install() -> Result<Self, BuildError> {
        let builder = PrometheusBuilder::new()
            .set_buckets_for_metric(Matcher::Suffix("_seconds".into()), &BUCKETS)?;
        let page = Self(builder.install_recorder()?);
        describe_counter!(COMMANDS_METRIC, "Lock commands, by outcome");
        describe_histogram!(LATENCY_METRIC, "Latency of lock commands, by outcome");
        describe_gauge!(CONNECTIONS_METRIC, "Open client connections");
        describe_counter!(
            REFUSALS_METRIC,
            "Commands that were answered with an error, by kind"
        );
        Ok(page)
    }

    /// Serves the metrics page in response to every HTTP request, whatever its path.
    pub async fn serve(self, listener: TcpListener) -> ! {
        let mut upkeep = tokio::time::interval(UPKEEP_INTERVAL);
        loop {
            tokio::select! {
                _ = upkeep.tick() => self.0.run_upkeep(),
                accepted = listener.accept() => if let Ok((stream, _)) = accepted {
                    // Requests are served sequentially: Prometheus scrapes only every few seconds.
                    let _ = tokio::time::timeout(SCRAPE_TIMEOUT, serve_scrape(stream, self.0.render())).await;
                },
            }
        }
    }
}

async fn serve_scrape(mut stream: TcpStream, page: String) -> std::io::Result<()> {
    let mut request = Vec::new();
    while !request.ends_with(b"\r\n\r\n")
        && request.len() < 8192
        && stream.read_buf(&mut request).await? > 0
    {}
    let head = format!(
        "HTTP/1.1 200 OK\r\nContent-Type: text/plain; version=0.0.4\r\nContent-Length: {}\r\nConnection: close\r\n\r\n",
        page.len()
    );
    stream.write_all((head + &page).as_bytes()).await?;
    stream.shutdown().await
}

/// Counts a new client connection. All servers in one process share the gauge.
pub(crate) fn record_connect() {
    gauge!(CONNECTIONS_METRIC).increment(1);
}

pub(crate) fn record_disconnect() {
    gauge!(CONNECTIONS_METRIC).decrement(1);
}

pub(crate) fn record_refusal(kind: &'static str) {
    counter!(REFUSALS_METRIC, "kind" => kind).increment(1);
}

/// Records the outcome and the latency of a lock command.
pub(crate) fn record_command(command: &str, began: Instant, answer: &Result<Reply, Refusal>) {
    let command = command.to_lowercase();
    let outcome = match answer {
        Err(Refusal::Outage(_)) => "no quorum",
        Err(_) | Ok(Reply::Error(_)) => "refused",
        Ok(Reply::Nil | Reply::NilArray | Reply::Int(0)) => "no",
        Ok(_) => "yes",
    };
    counter!(COMMANDS_METRIC, "command" => command.clone(), "outcome" => outcome).increment(1);
    histogram!(LATENCY_METRIC, "command" => command, "outcome" => outcome).record(began.elapsed());
}
