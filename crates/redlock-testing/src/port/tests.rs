use super::*;

#[test]
fn a_reserved_port_is_not_given_twice_and_is_free_for_a_server() {
    let first = ReservedPort::reserve_any(ExtraPorts::None).unwrap();
    assert!(ReservedPort::try_reserve(first.number(), ExtraPorts::None).is_none());
    let bind = |_| {
        std::thread::sleep(std::time::Duration::from_millis(10));
        TcpListener::bind((Ipv4Addr::LOCALHOST, first.number())).ok()
    };
    // Binding is retried, because a process that another test is about to start has a copy of the
    // socket that looked for a free port.
    let _server = (0..1000).find_map(bind).expect("the port is free");
    assert_ne!(
        ReservedPort::reserve_any(ExtraPorts::None)
            .unwrap()
            .number(),
        first.number()
    );
}

#[test]
fn reserving_an_occupied_or_invalid_port_fails() {
    let server = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    assert!(
        ReservedPort::reserve_chosen(server.local_addr().unwrap().port(), ExtraPorts::None)
            .is_err()
    );
    assert!(ReservedPort::reserve_chosen(0, ExtraPorts::None).is_err());
    assert!(ReservedPort::reserve_chosen(u16::MAX, ExtraPorts::Bus).is_err());
}
