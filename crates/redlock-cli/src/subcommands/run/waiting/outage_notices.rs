//! Outage notices: while the tool waits for a lock, reports when and why this host cannot get one.

use std::ops::Range;
use std::time::Duration;

use redlock_console::processes::now;
use redlock_console::{Failure, node_lines};
use redlock_quorum::{LockError, NodeFailure, NodeStatus, Settings};
use tokio::time::{Instant, sleep};

use crate::node_report::{affects_only_new_clients, form_quorum};
use crate::subcommands::run::options::Client;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The number of consecutive checks without a quorum that count as an outage. These checks span
/// more time than a node restart takes, so a restart is not reported.
const CHECKS_FOR_OUTAGE: u32 = 5;

/// The part of a wait that lies beyond the limit that the library was given. The library reports a
/// quarantine that ends within its limit, and the tool one that ends in the overtime.
pub(crate) struct Overtime {
    pub(crate) began: Instant,
    /// Counted from `began`.
    pub(crate) span: Range<Duration>,
}

/// Monitors the nodes, and reports the start and the end of each outage once. Cancel safe.
pub(crate) async fn report_outages(client: &Client, mut overtime: Option<Overtime>) -> ! {
    let Client {
        redlock,
        settings,
        report,
        ..
    } = client;
    let mut outage = OutageDetector::default();
    let mut is_clock_wrong = false;
    loop {
        sleep(CHECK_INTERVAL).await;
        // Report clock skew here. It makes attempts fail, but `redlock elect` retries them without
        // reporting why.
        let clock = redlock.check_clock().await.map_err(Failure::from);
        if let Err(wrong) = &clock
            && !is_clock_wrong
        {
            report.notice(format_args!(
                "still waiting, because this host cannot acquire locks: {wrong}"
            ));
        }
        is_clock_wrong = clock.is_err();
        let availability = QuorumAvailability::of(&redlock.nodes(), settings);
        if availability == QuorumAvailability::Soon
            && let Some(Overtime { began, span }) = &overtime
            && let Err(error) = redlock.ready(Duration::ZERO).await.map_err(LockError::from)
            && let Some(left) = error.quarantine()
            && span.contains(&(now() - *began + left))
        {
            report.notice(format_args!(
                "waiting another {:.1} s for nodes in quarantine{}",
                left.as_secs_f64(),
                error.votes().map(node_lines).unwrap_or_default()
            ));
            overtime = None;
        }
        match outage.update(availability) {
            Some(OutageEvent::Over) => report.notice("a quorum is available again"),
            Some(OutageEvent::Begun) => {
                if let Err(error) = redlock.ready(Duration::ZERO).await {
                    let why = node_lines(error.votes());
                    report.notice(format_args!(
                        "still waiting, because too few nodes are usable for a quorum{why}"
                    ));
                }
            }
            None => {}
        }
    }
}

/// How soon this host can get a quorum, judging by the current state of the nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum QuorumAvailability {
    Now,
    /// A quorum is available once quarantines have ended.
    Soon,
    Never,
}

impl QuorumAvailability {
    fn of(nodes: &[NodeStatus], settings: &Settings) -> Self {
        let votes = |node: &NodeStatus| node.failure().is_none_or(affects_only_new_clients);
        let is_quarantined =
            |node: &NodeStatus| node.failure().and_then(NodeFailure::quarantine).is_some();
        if form_quorum(nodes, settings, votes) {
            Self::Now
        } else if form_quorum(nodes, settings, |node| votes(node) || is_quarantined(node)) {
            Self::Soon
        } else {
            Self::Never
        }
    }
}

/// The outage detector. Counts the consecutive checks that found no quorum.
#[derive(Debug, Default)]
struct OutageDetector(u32);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OutageEvent {
    Begun,
    Over,
}

impl OutageDetector {
    fn update(&mut self, availability: QuorumAvailability) -> Option<OutageEvent> {
        match availability {
            QuorumAvailability::Now => {
                let checks = std::mem::take(&mut self.0);
                (checks >= CHECKS_FOR_OUTAGE).then_some(OutageEvent::Over)
            }
            QuorumAvailability::Soon => None,
            QuorumAvailability::Never => {
                self.0 = self.0.saturating_add(1);
                (self.0 == CHECKS_FOR_OUTAGE).then_some(OutageEvent::Begun)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The bug: "enough nodes answer again" as soon as they did, while all were in quarantine for
    /// another 26 s.
    #[test]
    fn only_a_lasting_outage_is_reported_once_at_its_start_and_once_at_its_end() {
        let mut outage = OutageDetector::default();
        let mut check = |outlook, times| -> Vec<_> {
            (0..times).filter_map(|_| outage.update(outlook)).collect()
        };
        assert_eq!(check(QuorumAvailability::Never, 4), []);
        assert_eq!(check(QuorumAvailability::Now, 1), [], "a restart");
        assert_eq!(check(QuorumAvailability::Never, 9), [OutageEvent::Begun]);
        assert_eq!(check(QuorumAvailability::Soon, 26), []);
        assert_eq!(check(QuorumAvailability::Now, 9), [OutageEvent::Over]);
        assert_eq!(
            check(QuorumAvailability::Soon, 26),
            [],
            "it was told by the library"
        );
    }
}
