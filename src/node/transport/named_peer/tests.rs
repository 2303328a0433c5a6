use std::future::ready;

use super::super::Transport;
use super::*;

fn address(last: u8) -> IpAddr {
    IpAddr::from([127, 0, 0, last])
}

fn peer_of(host: &str) -> Option<NamedPeer> {
    let tcp = Tcp {
        host: host.to_owned(),
        port: 6379,
        transport: Transport::Plain,
    };
    NamedPeer::new(&tcp, address(1))
}

/// The addresses that `peer` reports within a hundred lookups, which cycle through `answers`.
async fn reported(peer: &NamedPeer, answers: &[&[u8]]) -> Option<Vec<IpAddr>> {
    let mut answers = answers.iter().cycle();
    let polling = peer.poll_lookups(|| {
        let answer = answers.next().unwrap().iter();
        ready(answer.copied().map(address).collect())
    });
    let limit = LOOKUP_INTERVAL * 100;
    tokio::time::timeout(limit, polling).await.ok()
}

#[tokio::test(start_paused = true)]
async fn only_repeated_answers_without_the_server_are_reported() {
    let peer = peer_of("lock-0").unwrap();
    let moved = Some(vec![address(2)]);
    assert_eq!(reported(&peer, &[&[2]]).await, moved);
    assert_eq!(reported(&peer, &[&[2], &[]]).await, moved, "flaky DNS");
    assert_eq!(reported(&peer, &[&[]]).await, None, "an outage");
    assert_eq!(reported(&peer, &[&[2], &[1]]).await, None, "a stale cache");
    assert_eq!(reported(&peer, &[&[2, 1]]).await, None);
}

#[tokio::test(start_paused = true)]
async fn a_name_that_rotates_among_known_addresses_is_not_reported_again() {
    let mut peer = peer_of("lock-0").unwrap();
    let rotation: &[&[u8]] = &[&[1], &[2], &[3]];
    let found = reported(&peer, rotation).await.unwrap();
    peer.add_address(found[0]);
    assert_eq!(reported(&peer, rotation).await, None);
}

#[test]
fn a_literal_address_is_not_resolved_again() {
    assert!(peer_of("127.0.0.1").is_none());
    assert!(peer_of("::1").is_none());
}
