//! One address that leads to two masters, in a process that thousands of clients keep busy.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _};
use tokio::time::sleep;

use super::crowd::Crowd;
use super::sockets::Sockets;
use crate::Redlock;
use crate::config::NodeUrl;
use crate::error::NodeFailure;
use crate::node::{Connector, Opened};
use crate::nodes::Network;

/// Longer than the connect timeout.
const BUSY: Duration = Duration::from_secs(3);

/// Leads to two servers in turns. Once the first connection is made, nothing gets through for a while.
#[derive(Clone)]
struct Balancer {
    sockets: Sockets,
    masters: Vec<Arc<dyn Connector>>,
    connections: Arc<AtomicUsize>,
}

impl Network for Balancer {
    fn connector(&self, _: &NodeUrl, _: Duration) -> Arc<dyn Connector> {
        Arc::new(self.clone())
    }
}

impl Connector for Balancer {
    fn connect(&self) -> BoxFuture<'_, Result<Opened, NodeFailure>> {
        let number = self.connections.fetch_add(1, Ordering::Relaxed);
        let connected = async move {
            if number == 1 {
                self.sockets.stall(0, BUSY);
            }
            if number > 0 {
                sleep(BUSY).await;
            }
            self.masters[number % 2].connect().await
        };
        connected.boxed()
    }

    fn probed_address(&self) -> Option<String> {
        Some("n0".to_owned())
    }
}

/// The bug: the first of a thousand clients connected at once, and gave up the looks that came behind all other clients. It
/// then had the vote of one master, and the others waited for two seconds before the next one looked.
#[tokio::test(start_paused = true)]
async fn looks_are_awaited_while_the_first_connection_is_as_slow() {
    let crowd = Crowd::new();
    let sockets = crowd.sockets(0);
    let all = Crowd::builder().validate().unwrap();
    let masters = all.nodes.iter().map(|url| sockets.connector(url, BUSY));
    let balancer = Balancer {
        masters: masters.collect(),
        sockets,
        connections: Arc::default(),
    };
    let one = Redlock::builder().nodes(["redis://n0"]).validate().unwrap();
    let redlock = one.connect_by(crowd.ambient(0), &balancer).await;
    while redlock.nodes()[0].failure() != Some(&NodeFailure::SeveralMasters) {
        assert!(!redlock.nodes()[0].is_connected());
        assert!(crowd.time.now() < BUSY * 2, "{redlock:?}");
        sleep(BUSY / 100).await;
    }
}
