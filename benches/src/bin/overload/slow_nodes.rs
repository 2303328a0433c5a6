//! Proxies that give each node a limited capacity. A real server is so fast that the machine could
//! not generate ten times its load.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

/// The time that a node takes for each byte of a request.
const BYTE_COST: Duration = Duration::from_micros(25);
/// How many bytes a node takes from one connection before it turns to the next.
const READ_BYTES_MAX: usize = 4096;

/// When a node has finished the requests that it has read.
type BusyUntil = Arc<Mutex<Instant>>;

/// One proxy for each node. Dropping this closes their connections.
pub(crate) struct SlowNodes {
    pub(crate) urls: Vec<String>,
    busy_until: Vec<BusyUntil>,
    _listeners: JoinSet<()>,
}

impl SlowNodes {
    pub(crate) async fn start(server_urls: &[String]) -> io::Result<Self> {
        let mut urls = Vec::new();
        let mut busy_until = Vec::new();
        let mut listeners = JoinSet::new();
        for url in server_urls {
            let listener = TcpListener::bind("127.0.0.1:0").await?;
            urls.push(format!("redis://{}", listener.local_addr()?));
            let busy = Arc::new(Mutex::new(Instant::now()));
            busy_until.push(Arc::clone(&busy));
            let server = url
                .trim_start_matches("redis://")
                .trim_end_matches('/')
                .to_owned();
            listeners.spawn(async move {
                let mut connections = JoinSet::new();
                while let Ok((client, _)) = listener.accept().await {
                    connections.spawn(forward(client, server.clone(), Arc::clone(&busy)));
                }
            });
        }
        Ok(Self {
            urls,
            busy_until,
            _listeners: listeners,
        })
    }

    pub(crate) fn pause(&self, lasts: Duration) {
        for busy in &self.busy_until {
            reserve(busy, lasts);
        }
    }
}

/// Reserves `time` on a node, after its earlier work. Returns when that time ends.
fn reserve(busy: &BusyUntil, time: Duration) -> Instant {
    let mut until = busy.lock().expect("no task panics");
    *until = Instant::now().max(*until) + time;
    *until
}

async fn forward(mut client: TcpStream, server: String, busy: BusyUntil) -> io::Result<()> {
    let mut server = TcpStream::connect(server).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (mut from_client, mut to_client) = client.split();
    let (mut from_server, mut to_server) = server.split();
    let requests = async {
        let mut buffer = [0; READ_BYTES_MAX];
        loop {
            let length = from_client.read(&mut buffer).await?;
            if length == 0 {
                return Ok(());
            }
            sleep_until(reserve(&busy, BYTE_COST * length as u32)).await;
            to_server.write_all(&buffer[..length]).await?;
        }
    };
    tokio::select! {
        ended = requests => ended,
        copied = tokio::io::copy(&mut from_server, &mut to_client) => copied.map(drop),
    }
}
