//! What the node lists that clients have recorded on the nodes mean for this host, with advice.

pub(crate) mod conflicts;
pub(crate) mod outdated;

use redlock_quorum::internal::VoterSet;
use redlock_quorum::{NodeStatus, Settings};

/// Returns this host's node list, as far as its nodes have replied.
fn our_list(nodes: &[NodeStatus], settings: &Settings) -> VoterSet {
    VoterSet::new(settings.quorum(), nodes.iter().map(NodeStatus::id))
}
