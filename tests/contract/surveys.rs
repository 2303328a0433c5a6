//! The cost of a survey of the nodes.

use std::time::Duration;

use redlock_quorum::testing::{Clients, Link, Linked};

use crate::support::{client_of, now, servers};

/// The bug: a survey sent its sixty requests one at a time, which took five seconds at a round trip
/// of 80 ms.
#[tokio::test(flavor = "multi_thread")]
async fn a_survey_of_a_high_latency_node_overlaps_its_requests() {
    let linked = Linked::new(servers(1), 1).unwrap();
    let redlock = client_of(linked.urls(0)).await;
    let latency = Duration::from_millis(60);
    linked.set_link(
        Clients::All,
        0,
        Link::Slow {
            latency,
            jitter: Duration::ZERO,
        },
    );
    let began = now();
    let [node] = &redlock.survey().await[..] else {
        panic!()
    };
    let took = began.elapsed();
    let round_trip = node.round_trip(0.5).unwrap();
    assert!(
        round_trip >= latency * 2 && node.writes().len() == 5,
        "{node:?}"
    );
    assert!(
        took < round_trip * 30,
        "{took:?} for round trips of {round_trip:?}"
    );
}
