//! The threads that stream the commands of each node, from which the service's locks are derived.

use std::io;
use std::sync::{Arc, Weak};
use std::thread;
use std::time::Duration;

use redlock_console::clock;
use redlock_testing::ClusterError;
use tokio::sync::mpsc;

use super::ServiceEvent;
use super::commands::LOCK_COMMANDS;
use crate::chaos::target_nodes::{Targets, attach_remote_nodes};

/// The pause before a monitor reconnects. It is short, because the monitor should be back before
/// the clients are.
const RECONNECT_DELAY: Duration = Duration::from_millis(20);

/// Starts a thread for each node. The threads end after `events` has been closed.
pub(super) fn start(targets: &Arc<Targets>, events: &mpsc::Sender<ServiceEvent>) -> io::Result<()> {
    for node in 0..targets.node_count() {
        // The threads are not joined, so they must not keep local nodes running.
        let targets = Arc::downgrade(targets);
        let events = events.clone();
        thread::Builder::new()
            .name(format!("monitor-{node}"))
            .spawn(move || monitor_node(node, &targets, &events))?;
    }
    Ok(())
}

fn monitor_node(node: usize, targets: &Weak<Targets>, events: &mpsc::Sender<ServiceEvent>) {
    while !events.is_closed() {
        // A container's address may change when it restarts.
        let Some(url) = targets.upgrade().map(|all| all.nodes().node_url(node)) else {
            return;
        };
        match attach_remote_nodes(&[url]).and_then(|remote| remote.monitor(0)) {
            Ok(mut monitor) => {
                while let Ok(command) = monitor.next_command(&LOCK_COMMANDS) {
                    let at = clock::now();
                    let event = ServiceEvent::Command { node, command, at };
                    if events.blocking_send(event).is_err() {
                        return;
                    }
                }
            }
            Err(
                ClusterError::Refused { text: why, .. } | ClusterError::Address { reason: why },
            ) => {
                let _ = events.blocking_send(ServiceEvent::MonitorRefused { node, why });
                return;
            }
            // The node has a fault.
            Err(_) => {}
        }
        thread::sleep(RECONNECT_DELAY);
    }
}
