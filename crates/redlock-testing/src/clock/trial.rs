//! The trial step that shows whether the clocks of a new cluster are adjustable. A server also
//! starts if the clock library cannot be preloaded, and clock faults would then have no effect.

use std::time::Duration;

use super::super::cluster::LocalCluster;
use super::super::error::ClusterError;
use super::super::nemesis::ClockStep;
use super::super::resp::Reply;
use super::not_adjustable_error;

/// The size of the step. It exceeds any delay between two commands, which would hide the step.
const TRIAL_STEP: Duration = Duration::from_mins(1);

/// Checks that each server's `TIME` follows a step of its clock, and undoes that step.
pub(crate) fn check_clocks_adjustable(cluster: &LocalCluster) -> Result<(), ClusterError> {
    for node in 0..cluster.len() {
        let before = read_seconds(cluster, node)?;
        // A delay could imitate a forward step.
        cluster.step_clock(node, ClockStep::Backward(TRIAL_STEP))?;
        let after = read_seconds(cluster, node)?;
        cluster.step_clock(node, ClockStep::Forward(TRIAL_STEP))?;
        if after >= before {
            return Err(not_adjustable_error(
                "the server's TIME did not follow a step; set TMPDIR to a directory that is not \
                 mounted noexec and has no space in its path, and use a server that loads \
                 libraries from LD_PRELOAD",
            ));
        }
    }
    Ok(())
}

fn read_seconds(cluster: &LocalCluster, node: usize) -> Result<u64, ClusterError> {
    let reply = cluster.command(node, &["TIME"])?;
    if let Reply::Array(time) = &reply
        && let Some(seconds) = time.first().and_then(Reply::text)
        && let Ok(seconds) = seconds.parse()
    {
        return Ok(seconds);
    }
    Err(not_adjustable_error(&format!(
        "the server must allow TIME, but replied {reply:?}"
    )))
}
