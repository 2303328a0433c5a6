use std::collections::BTreeSet;
use std::sync::Arc;

use super::super::safety::{Exclusion, Oracle};
use super::RevivalOracle;
use crate::verification::simulation::rig::open_load::{SECOND, Service};

/// Whether the oracle accepts that the key of an ended lease disappears from `server` and returns.
fn is_excused(service: &Service, server: usize, token: &str) -> bool {
    let network = &service.fleet.network;
    let no_leases = Oracle::new(Arc::clone(network), Exclusion::Promised, 1);
    let mut revivals = RevivalOracle::default();
    let mut accepts = |keys| {
        revivals
            .find_revived_keys(keys, network, &no_leases)
            .is_empty()
    };
    let key = (server, "job", token.to_owned());
    assert!(accepts(vec![key.clone()]));
    assert!(accepts(Vec::new()));
    accepts(vec![key])
}

#[tokio::test(start_paused = true)]
async fn only_a_release_that_the_server_has_refused_excuses_a_key() {
    let service = Service::start(1).await;
    let server = &service.fleet.network.servers()[0];
    let deny = |commands: BTreeSet<String>| {
        server.with(|server| {
            let users = &mut server.settings_mut().users;
            users.get_mut("default").unwrap().denied = commands;
        });
    };
    let guard = service.clients[0].redlock.lock("job").await.unwrap();
    deny(["get".to_owned()].into());
    tokio::time::sleep(SECOND).await;
    let token = &server.holder_tokens("job")[0];
    assert!(!is_excused(&service, 0, token));
    drop(guard);
    tokio::time::sleep(SECOND).await;
    assert!(is_excused(&service, 0, token));
    assert!(!is_excused(&service, 1, token));
    assert!(!is_excused(&service, 0, "another token"));
    deny(BTreeSet::new());
    tokio::time::sleep(SECOND * 5).await;
    assert!(!is_excused(&service, 0, token));
}
