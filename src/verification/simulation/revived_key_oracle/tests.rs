use std::collections::BTreeSet;

use super::super::open_load::{SECOND, Service};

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
    assert!(!server.has_refused_release(token));
    drop(guard);
    tokio::time::sleep(SECOND).await;
    assert!(server.has_refused_release(token));
    deny(BTreeSet::new());
    tokio::time::sleep(SECOND * 5).await;
    assert!(!server.has_refused_release(token));
}
