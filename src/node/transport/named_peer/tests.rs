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

#[test]
fn an_answer_has_the_server_if_it_has_any_of_its_known_addresses() {
    let mut peer = peer_of("lock-0").unwrap();
    assert!(peer.is_among(&[address(2), address(1)]));
    assert!(!peer.is_among(&[address(2)]));
    peer.add_address(address(2));
    assert!(peer.is_among(&[address(2)]));
}

#[test]
fn a_literal_address_is_not_resolved_again() {
    assert!(peer_of("127.0.0.1").is_none());
    assert!(peer_of("::1").is_none());
}
