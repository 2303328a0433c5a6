//! Scenarios in which a node stalls while a client surveys it.

use std::time::Duration;

use tokio::time::sleep;

use crate::verification::simulation::rig::fleet::Fleet;

/// `redlock tune --check` passes if it misses one of two stalls.
#[tokio::test(start_paused = true)]
async fn a_survey_measures_a_stall_at_any_of_its_requests() {
    const STALL: Duration = Duration::from_millis(900);
    for start in (0..).map(Duration::from_millis) {
        let fleet = Fleet::with_nodes(1, 0);
        let redlock = fleet.connect(0).await;
        let began = fleet.time.now();
        let stalling = async {
            sleep(start).await;
            fleet.network.server_at(0).run_slow_command(STALL).await;
        };
        let surveying = async { (redlock.survey().await, fleet.time.now()) };
        let ((), (surveys, ended)) = tokio::join!(stalling, surveying);
        redlock.shutdown().await;
        if ended < began + STALL {
            assert!(!start.is_zero(), "no stall has met the survey");
            return;
        }
        let slowest = surveys[0].round_trip(1.0).max(surveys[0].longest_write());
        assert!(
            slowest > Some(STALL / 2),
            "{slowest:?} for a stall at {start:?}"
        );
    }
}
