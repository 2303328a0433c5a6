//! The state of the nodes, for people and monitoring.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

#[cfg(feature = "serde")]
use serde::ser::SerializeStruct as _;

use crate::eligibility::{ListInUse, OtherClients};
use crate::error::NodeFailure;
use crate::node::{Certificate, NodeFacts};
use crate::protocol::ClockReading;

/// One node as the client sees it. `Display` says whether it votes, or why not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeStatus {
    pub(super) name: Arc<str>,
    pub(super) failure: Option<NodeFailure>,
    pub(super) facts: Option<Arc<NodeFacts>>,
    /// Empty until the client has observed the node.
    pub(super) id: String,
    pub(super) others: OtherClients,
    pub(super) lists: Vec<ListInUse>,
    pub(super) master: Option<String>,
    pub(super) certificates: Vec<Certificate>,
}

impl NodeStatus {
    /// The node's configured name; without one, host and port, and the database if it is not 0.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Why the node's vote is lost now; `None` while the vote counts. A node in
    /// [quarantine](NodeFailure::Quarantined) has a failure although it is connected.
    #[must_use]
    pub fn failure(&self) -> Option<&NodeFailure> {
        self.failure.as_ref()
    }

    /// Whether the node has a usable connection, so that attempts ask the node. The vote of a connected node
    /// may still not count: see [`Quarantined`](NodeFailure::Quarantined) and
    /// [`NotObserved`](NodeFailure::NotObserved).
    #[must_use]
    pub fn is_connected(&self) -> bool {
        matches!(
            self.failure,
            None | Some(
                NodeFailure::Quarantined { .. }
                    | NodeFailure::NodesNotYetInUse
                    | NodeFailure::NodesGivenUp
                    | NodeFailure::NodesInDispute
                    | NodeFailure::NodesLeftOut
                    | NodeFailure::NotObserved
            )
        )
    }

    /// What the node reported of itself when the client last tried to connect; `None` if the node did not
    /// answer then.
    #[must_use]
    pub fn facts(&self) -> Option<&NodeFacts> {
        self.facts.as_deref()
    }

    /// The node's random id, which the node got when a client first observed it, and keeps as long as its
    /// data. `None` until this client has observed the node. [`OtherClients::Different`] names nodes by their
    /// ids.
    #[must_use]
    pub fn id(&self) -> Option<&str> {
        Some(self.id.as_str()).filter(|id| !id.is_empty())
    }

    /// Whether the node's other clients use the same nodes and quorum as this client.
    #[must_use]
    pub fn other_clients(&self) -> &OtherClients {
        &self.others
    }

    /// The lists of nodes that clients have announced to the node, as of the last observation. Lists that
    /// nobody uses any more are kept for a while, and those that were given up for good.
    #[must_use]
    pub fn lists(&self) -> &[ListInUse] {
        &self.lists
    }

    /// Host and port of the present master, for a node that sentinels manage; `None` while the client is not
    /// connected to it.
    #[must_use]
    pub fn master(&self) -> Option<&str> {
        self.master.as_deref()
    }

    /// The TLS certificates of the present connection: those of the server, and ours. A server presents the
    /// ones that it has loaded, whatever its files have by now.
    #[must_use]
    pub fn certificates(&self) -> &[Certificate] {
        &self.certificates
    }
}

/// The name, whether the node votes, and if not, why.
#[cfg(feature = "serde")]
impl serde::Serialize for NodeStatus {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut status = serializer.serialize_struct("NodeStatus", 3)?;
        status.serialize_field("name", &*self.name)?;
        status.serialize_field("votes", &self.failure.is_none())?;
        status.serialize_field("failure", &self.failure.as_ref().map(ToString::to_string))?;
        status.end()
    }
}

impl fmt::Display for NodeStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.failure {
            None => write!(f, "{}: votes", self.name),
            Some(failure) => write!(f, "{}: {failure}", self.name),
        }
    }
}

/// One node's answer to an operation that asks every node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeResult<T> {
    pub(super) name: Arc<str>,
    pub(super) result: Result<T, NodeFailure>,
}

impl<T> NodeResult<T> {
    /// The node's name, as [`NodeStatus::name`].
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The node's answer.
    ///
    /// # Errors
    ///
    /// Why there is no answer. The node may have done what it was asked for, or not.
    pub fn result(&self) -> Result<&T, &NodeFailure> {
        self.result.as_ref()
    }
}

/// The round trips, clock and clients of one node, measured by [`Redlock::survey`](crate::Redlock::survey).
#[derive(Clone, Debug)]
pub struct NodeSurvey {
    pub(super) status: NodeStatus,
    pub(super) addresses: Vec<IpAddr>,
    pub(super) probed: Result<Measured, NodeFailure>,
}

/// The measurements of a node.
#[derive(Clone, Debug)]
pub(super) struct Measured {
    /// All round trips, sorted; never empty.
    pub(super) round_trips: Vec<Duration>,
    pub(super) clock_offset_micros: i64,
    /// The reading of the node's clock with the fastest round trip.
    pub(super) reading: ClockReading,
    pub(super) clients: u64,
    /// The times that writes took, sorted; none if our user may not write.
    pub(super) writes: Vec<Duration>,
}

/// How fast a node's clock runs against this machine's; see [`NodeSurvey::clock_rate_since`].
#[derive(Clone, Copy, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct ClockRate {
    /// How many parts in a million the node's clock runs faster than this machine's monotonic clock; negative
    /// where the node's clock is the slower one.
    pub ppm: f64,
    /// By how much `ppm` may be wrong, either way: it is unknown at which moment of a round trip the node
    /// reads its clock.
    pub uncertainty_ppm: f64,
}

impl NodeSurvey {
    /// The node's status, as in [`Redlock::nodes`](crate::Redlock::nodes).
    #[must_use]
    pub fn status(&self) -> &NodeStatus {
        &self.status
    }

    /// The addresses to which the host name of the node leads from this machine, also while the node cannot be
    /// reached. Another machine may be led elsewhere. Empty if the name could not be looked up, and for the master of
    /// a Sentinel service.
    #[must_use]
    pub fn addresses(&self) -> &[IpAddr] {
        &self.addresses
    }

    /// Why the node could not be measured; `None` if it was measured.
    #[must_use]
    pub fn failure(&self) -> Option<&NodeFailure> {
        self.probed.as_ref().err()
    }

    fn measured(&self) -> Option<&Measured> {
        self.probed.as_ref().ok()
    }

    /// A quantile of the round trips: `quantile` is 0 to 1, and 0.5 is the median. `None` if the node could
    /// not be measured.
    #[must_use]
    pub fn round_trip(&self, quantile: f64) -> Option<Duration> {
        let round_trips = &self.measured()?.round_trips;
        let last = round_trips.len().saturating_sub(1);
        // A few dozen round trips, and a float becomes the nearest index there is.
        let index = (last as f64 * quantile).round() as usize;
        round_trips.get(index.min(last)).copied()
    }

    /// The longest time that a write took, of five. A lock waits for a write: on a node that keeps every
    /// write, for its disk. `None` if the node could not be measured, or the user may not write.
    #[must_use]
    pub fn longest_write(&self) -> Option<Duration> {
        self.writes().last().copied()
    }

    /// The times that the five writes took, the shortest first. Empty if the node could not be measured, or
    /// the user may not write.
    #[must_use]
    pub fn writes(&self) -> &[Duration] {
        self.measured().map_or(&[], |measured| &measured.writes)
    }

    /// How many microseconds the node's wall clock is ahead of this machine's, to within half a round trip.
    /// `None` if the node could not be measured.
    #[must_use]
    pub fn clock_offset_micros(&self) -> Option<i64> {
        Some(self.measured()?.clock_offset_micros)
    }

    /// How fast the node's clock ran against this machine's since `earlier`, a survey of the same node by the
    /// same client. The longer ago that survey is, the more exact is the result: after a second it is exact
    /// to about one part in a million for each microsecond of a round trip. A clock that was stepped in
    /// between appears to run at a wrong rate. `None` if the node could not be measured in both surveys.
    #[must_use]
    pub fn clock_rate_since(&self, earlier: &Self) -> Option<ClockRate> {
        let reading = self.measured()?.reading;
        let (least, most) = reading.rate_since(earlier.measured()?.reading)?;
        Some(ClockRate {
            ppm: f64::midpoint(least, most),
            uncertainty_ppm: (most - least) / 2.0,
        })
    }

    /// How many clients are connected to the node, including this one. `None` if the node could not be
    /// measured.
    #[must_use]
    pub fn connected_clients(&self) -> Option<u64> {
        Some(self.measured()?.clients)
    }
}
