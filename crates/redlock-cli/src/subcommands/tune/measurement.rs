//! The measurement of `redlock tune`: repeated surveys of the nodes.

use std::cell::RefCell;
use std::mem;
use std::pin::pin;
use std::time::Duration;

use futures::future::join_all;
use redlock_console::settings::checked;
use redlock_console::{Failure, Report, clock};
use redlock_quorum::{Redlock, RedlockBuilder, Settings};

use super::proposals::duration_setting;
use super::rules::PAUSE_BETWEEN_SURVEYS;
use crate::node_report::SurveyedNode;
use crate::progress;

/// The minimum connect timeout during the measurement, so that nodes that are too distant for the
/// configured timeout are measured too.
const CONNECT_TIMEOUT_MIN: Duration = Duration::from_secs(10);
/// The minimum node timeout during the measurement. A connection is replaced after four node
/// timeouts without a reply, and the length of that stall would stay unknown.
const NODE_TIMEOUT_MIN: Duration = Duration::from_millis(2500);

/// Returns the user's settings with the timeouts for the measurement.
pub(super) fn patient_settings(
    builder: RedlockBuilder,
    settings: &Settings,
) -> Result<Settings, Failure> {
    let connect_timeout = duration_setting(settings, "connect_timeout").max(CONNECT_TIMEOUT_MIN);
    let builder = builder.connect_timeout(connect_timeout);
    let node_timeout = settings.node_timeout().max(NODE_TIMEOUT_MIN);
    // A short TTL does not allow the longer node timeout.
    checked(builder.clone().node_timeout(node_timeout)).or_else(|_| checked(builder))
}

/// Surveys the nodes repeatedly for `duration`, and at least once. Each node has a loop of its own, because
/// its stalls would go unseen during the wait for a distant or hung node.
pub(super) async fn survey_repeatedly(
    redlock: &Redlock,
    node_timeout: Duration,
    duration: Duration,
    report: Report,
) -> Vec<SurveyedNode> {
    let began = clock::now();
    let count = redlock.nodes().len();
    let nodes = RefCell::new(vec![SurveyedNode::default(); count]);
    let survey = async |index: usize| {
        if let (Some(survey), own_pause) = with_longest_pause(redlock.survey_node(index)).await {
            let node = &mut nodes.borrow_mut()[index];
            node.add_survey(&survey, node_timeout);
            let writes = node.vote_latency_samples()[node.writes.len()..].to_vec();
            node.writes
                .extend(writes.iter().map(|write| write.saturating_sub(own_pause)));
            let slowest = survey.round_trip(1.0).max(survey.longest_write());
            node.slowest_replies
                .extend(slowest.map(|reply| reply.saturating_sub(own_pause)));
        }
    };
    let measuring = join_all((0..count).map(async |index| {
        survey(index).await;
        let repeating = async {
            loop {
                tokio::time::sleep(PAUSE_BETWEEN_SURVEYS).await;
                survey(index).await;
            }
        };
        let left = duration.saturating_sub(clock::since(began));
        let _ = tokio::time::timeout(left, repeating).await;
    }));
    let done = || {
        let nodes = nodes.borrow();
        let votes = nodes.iter().map(|node| node.vote_latency_samples().len());
        format!("at least {} samples per node", votes.min().unwrap_or(0))
    };
    tokio::join!(progress::show_bar_for(duration, report, done), measuring);
    nodes.into_inner()
}

/// Awaits `future`. Also returns the longest time for which this process did not run meanwhile.
async fn with_longest_pause<T>(future: impl Future<Output = T>) -> (T, Duration) {
    const TICK: Duration = Duration::from_millis(10);
    let mut future = pin!(future);
    let mut longest = Duration::ZERO;
    let mut last = clock::now();
    loop {
        let result = tokio::time::timeout(TICK, &mut future).await;
        let previous = mem::replace(&mut last, clock::now());
        longest = longest.max(clock::since(previous).saturating_sub(TICK));
        if let Ok(output) = result {
            return (output, longest);
        }
    }
}
