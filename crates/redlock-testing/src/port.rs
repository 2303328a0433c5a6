//! Reservation of TCP ports, so that a server keeps its port while it is down.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::process;
use std::sync::atomic::{AtomicU32, Ordering};

use super::error::ClusterError;

/// First port of the range that clusters use. The range lies below Linux's ephemeral ports, which
/// start at 32768. Otherwise a client's connection, or a `bind` to port 0, could take a server's
/// port while the server is down.
const FIRST_PORT: u16 = 20_000;
const LAST_PORT: u16 = 31_999;

/// Offset from a Redis Cluster member's client port to its cluster bus port.
const BUS_PORT_OFFSET: u16 = 10_000;
/// The highest client port of a Redis Cluster member, chosen so that its bus port is also below
/// 32768.
const LAST_CLUSTER_MEMBER_PORT: u16 = 22_767;

/// Spreads concurrent tests over the port range, so that they rarely try the same ports. A process
/// multiplies its id by this number, and starts its search for a free port at that offset.
const PROCESS_STRIDE: u32 = 97;

/// Number of ports that this process has tried.
static PORTS_TRIED: AtomicU32 = AtomicU32::new(0);

/// A TCP port that no other cluster on this machine takes, even while no server listens on the
/// port.
///
/// A killed server frees its TCP port, but needs the same port when it restarts. The reservation is
/// a UDP socket bound to the same port number. Every cluster binds that socket first, nothing is
/// sent to it, and the system frees it when the process exits.
#[derive(Debug)]
pub(super) struct ReservedPort {
    port: u16,
    _reservations: Vec<UdpSocket>,
}

/// Which ports a server listens on besides its client port. They are reserved together with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ExtraPorts {
    None,
    /// The cluster bus port of a Redis Cluster member.
    Bus,
}

impl ExtraPorts {
    /// The ports that a server uses, as offsets from its client port. Includes 0 for the client
    /// port itself.
    fn offsets(self) -> &'static [u16] {
        match self {
            Self::None => &[0],
            Self::Bus => &[0, BUS_PORT_OFFSET],
        }
    }
}

impl ReservedPort {
    /// Reserves the next free port of the range.
    ///
    /// # Errors
    ///
    /// [`ClusterError::NoFreePort`] when every port of the range was tried.
    pub(super) fn reserve_any(extra_ports: ExtraPorts) -> Result<Self, ClusterError> {
        let last = match extra_ports {
            ExtraPorts::None => LAST_PORT,
            ExtraPorts::Bus => LAST_CLUSTER_MEMBER_PORT,
        };
        let span = u32::from(last - FIRST_PORT) + 1;
        let start = process::id().wrapping_mul(PROCESS_STRIDE);
        (0..span)
            .find_map(|_| {
                let offset = start.wrapping_add(PORTS_TRIED.fetch_add(1, Ordering::Relaxed)) % span;
                Self::try_reserve(FIRST_PORT + u16::try_from(offset).ok()?, extra_ports)
            })
            .ok_or(ClusterError::NoFreePort {
                first: FIRST_PORT,
                last,
            })
    }

    /// Reserves a port that the caller has chosen.
    ///
    /// # Errors
    ///
    /// [`ClusterError::NoFreePort`] if the port is taken, or is not a valid port for a server.
    pub(super) fn reserve_chosen(port: u16, extra_ports: ExtraPorts) -> Result<Self, ClusterError> {
        Self::try_reserve(port, extra_ports).ok_or(ClusterError::NoFreePort {
            first: port,
            last: port,
        })
    }

    fn try_reserve(port: u16, extra_ports: ExtraPorts) -> Option<Self> {
        if port == 0 {
            return None;
        }
        let reserve = |offset: &u16| {
            let port = port.checked_add(*offset)?;
            let reservation = UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).ok()?;
            TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok()?;
            Some(reservation)
        };
        let reservations = extra_ports
            .offsets()
            .iter()
            .map(reserve)
            .collect::<Option<_>>()?;
        Some(Self {
            port,
            _reservations: reservations,
        })
    }

    pub(super) fn number(&self) -> u16 {
        self.port
    }
}

#[cfg(test)]
mod tests {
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
}
