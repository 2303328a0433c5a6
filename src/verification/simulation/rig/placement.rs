//! Fixtures that place clients at a distance from each node, and a lock's queue on a chosen node.

use std::sync::Arc;
use std::time::Duration;

use super::fleet::Fleet;
use super::locks::LockKind;
use super::open_load::Service;
use crate::protocol::rendezvous_hash;
use crate::types::Resource;

const MILLISECOND: Duration = Duration::from_millis(1);

/// Starts a client for each row of round trips.
pub(crate) async fn start_clients(layout: &[impl AsRef<[u32]>]) -> Arc<Service> {
    let nodes = layout[0].as_ref().len();
    let fleet = Fleet::with_nodes(nodes, 0);
    for (client, round_trips) in layout.iter().enumerate() {
        for (node, round_trip) in round_trips.as_ref().iter().enumerate() {
            fleet.network.route((client, node)).modify(|route| {
                route.delay_min = MILLISECOND * *round_trip / 2;
                route.delay_max = route.delay_min.mul_f64(1.05);
            });
        }
    }
    Service::start_on(fleet, layout.len(), Fleet::builder_for(nodes)).await
}

/// Returns the name of a lock whose queue belongs on the last node.
pub(crate) fn name_queued_on_last_node(service: &Service) -> String {
    let last = service.fleet.network.address_count() - 1;
    name_queued_on(service, last, LockKind::Mutex)
}

/// Returns the name of a lock of this kind whose queue belongs on `node`.
pub(crate) fn name_queued_on(service: &Service, node: usize, kind: LockKind) -> String {
    names_queued_on(service, node, kind).next().unwrap()
}

/// Returns the names of locks of this kind whose queues belong on `node`.
pub(crate) fn names_queued_on(
    service: &Service,
    node: usize,
    kind: LockKind,
) -> impl Iterator<Item = String> {
    let servers = service.fleet.network.servers().iter();
    let ids = servers.map(|server| {
        let now = server.wall_time();
        let id = server.with(|server| server.field(0, b"redlock-quorum:node", b"id", now));
        String::from_utf8(id.unwrap()).unwrap()
    });
    let ids: Vec<_> = ids.collect();
    let names = (0..100).map(|number| format!("job:{number}"));
    names.filter(move |name| {
        let mut resource = Resource::named(name);
        if kind == LockKind::Permit {
            resource = resource.to_semaphore(0..1);
        }
        let hash = rendezvous_hash(resource.key());
        ids.iter().max_by_key(|id| hash(id)) == ids.get(node)
    })
}
