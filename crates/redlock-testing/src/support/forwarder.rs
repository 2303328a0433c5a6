//! A TCP forwarder that stands in for a host name, a virtual IP, a load balancer or a faulty server.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{io, thread};

/// Large enough that the forwarder splits no batch of requests or replies.
const BUFFER_BYTES: usize = 64 * 1024;

/// An address that leads to servers on this machine. It listens until the process ends.
#[derive(Debug)]
pub struct Forwarder {
    /// The forwarder's address, as the URL of a node.
    pub url: String,
    route: Arc<Mutex<Route>>,
}

#[derive(Debug, Default)]
struct Route {
    ports: Vec<u16>,
    connections: usize,
    replacement: Option<Replacement>,
}

#[derive(Debug, Clone)]
struct Replacement {
    from: String,
    to: String,
}

impl Forwarder {
    /// Listens on a free port, and [leads to](Self::lead_to) `ports`.
    pub fn start(ports: &[u16]) -> Self {
        Self::start_at("127.0.0.1", 0, ports)
    }

    /// Listens at `host` and `port`, and [leads to](Self::lead_to) `ports`.
    ///
    /// # Panics
    ///
    /// If the address is not available.
    pub fn start_at(host: &str, port: u16, ports: &[u16]) -> Self {
        let listener = TcpListener::bind((host, port)).expect("the address is free");
        let address = listener.local_addr().expect("a listener has an address");
        let forwarder = Self {
            url: format!("redis://{address}"),
            route: Arc::default(),
        };
        forwarder.lead_to(ports);
        let route = Arc::clone(&forwarder.route);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                // If the server is down, the client sees its connection closed.
                let _ = lock(&route).connect(client);
            }
        });
        forwarder
    }

    /// Leads new connections to these ports in turn. Without a port, it closes them.
    pub fn lead_to(&self, ports: &[u16]) {
        lock(&self.route).ports = ports.to_vec();
    }

    /// Replaces `from` with `to` in the replies on new connections, if `from` arrives in one piece.
    pub fn replace_in_replies(&self, from: &str, to: &str) {
        lock(&self.route).replacement = Some(Replacement {
            from: from.to_owned(),
            to: to.to_owned(),
        });
    }

    /// Returns the number of accepted connections.
    pub fn connections(&self) -> usize {
        lock(&self.route).connections
    }
}

fn lock(route: &Mutex<Route>) -> MutexGuard<'_, Route> {
    route.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Route {
    fn connect(&mut self, client: TcpStream) -> io::Result<()> {
        let port = self.ports.iter().cycle().nth(self.connections);
        self.connections += 1;
        let port = *port.ok_or(io::ErrorKind::ConnectionRefused)?;
        let server = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
        spawn_copy(client.try_clone()?, server.try_clone()?, None);
        spawn_copy(server, client, self.replacement.clone());
        Ok(())
    }
}

fn spawn_copy(mut source: TcpStream, mut sink: TcpStream, replacement: Option<Replacement>) {
    thread::spawn(move || {
        let mut buffer = vec![0; BUFFER_BYTES];
        while let Ok(length @ 1..) = source.read(&mut buffer) {
            let mut bytes = buffer[..length].to_vec();
            if let Some(replacement) = &replacement {
                replacement.apply(&mut bytes);
            }
            if sink.write_all(&bytes).is_err() {
                break;
            }
        }
        let _ = sink.shutdown(Shutdown::Write);
    });
}

impl Replacement {
    fn apply(&self, bytes: &mut Vec<u8>) {
        let from = self.from.as_bytes();
        if let Some(at) = bytes.windows(from.len()).position(|part| part == from) {
            bytes.splice(at..at + from.len(), self.to.bytes());
        }
    }
}
