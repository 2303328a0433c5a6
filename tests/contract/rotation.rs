//! Passwords and certificates that change while locks are held.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use redlock_quorum::testing::{ClusterMode, LocalCluster};
use redlock_quorum::{Guard, Login, NodeFailure, Redlock, RedlockBuilder};

#[cfg(feature = "tls")]
use crate::certificates::{Authority, Validity};
use crate::rate_limits::kill_connections;
use crate::support::{SLACK, all_up, eventually, everywhere, give_back, leases_of, now};

const KEY: &str = "job";
/// Longer than all nodes together are out of reach here, even if the machine pauses for a while.
const TTL: Duration = Duration::from_secs(12);
/// How long a node, and a source of credentials, may take to answer.
const PATIENCE: Duration = Duration::from_secs(3);
const NODES: usize = 3;

fn cluster() -> LocalCluster {
    let user = "locks on >one ~* &* +@all";
    let cluster = LocalCluster::builder().directive("user", user);
    cluster.start().unwrap()
}

fn builder(cluster: &LocalCluster) -> RedlockBuilder {
    let builder = leases_of(TTL).nodes(cluster.urls());
    builder.node_timeout(PATIENCE).connect_timeout(PATIENCE)
}

/// Sets the password on all nodes, and closes the connections that used the old one.
fn set_password(cluster: &LocalCluster, password: &str) {
    let password = format!(">{password}");
    let rule = ["ACL", "SETUSER", "locks", "resetpass", &password];
    everywhere(cluster, &rule);
    (0..NODES).for_each(|node| kill_connections(cluster, node));
}

async fn is_down(redlock: &Redlock, is_it: impl Fn(&NodeFailure) -> bool) {
    eventually(SLACK, "all nodes have failed", || {
        let nodes = redlock.nodes();
        nodes.iter().all(|node| node.failure().is_some_and(&is_it))
    })
    .await;
}

/// Checks that a lease acquired on the first connections is renewed on later ones.
async fn outlives_its_ttl(redlock: &Redlock, guard: Guard) {
    all_up(redlock).await;
    let rotated = now();
    eventually(TTL + SLACK, "a TTL is over", || {
        assert!(
            guard.is_valid(),
            "lost {:?} after the rotation",
            rotated.elapsed()
        );
        rotated.elapsed() > TTL
    })
    .await;
    give_back(guard).await;
}

/// The bug: the file was read only once, with the settings.
#[cfg(feature = "config")]
#[tokio::test(flavor = "multi_thread")]
async fn password_file_rotation_keeps_held_locks() {
    let cluster = cluster();
    let directory = tempfile::tempdir().unwrap();
    let settings = directory.path().join("redlock.toml");
    let password = directory.path().join("password");
    let lines = "username = \"locks\"\npassword_file = \"password\"\n";
    std::fs::write(&settings, lines).unwrap();
    std::fs::write(&password, "one\n").unwrap();
    let redlock = builder(&cluster).file(&settings).connect().await.unwrap();
    let guard = redlock.lock(KEY).await.unwrap();

    // The file changes first, as it should.
    std::fs::write(&password, "two\n").unwrap();
    set_password(&cluster, "two");
    all_up(&redlock).await;
    // Here the servers change first, and for a moment there is no file.
    std::fs::remove_file(&password).unwrap();
    set_password(&cluster, "three");
    is_down(&redlock, |failure| {
        let text = failure.to_string();
        let named = text.starts_with("password_file: cannot read password: No such file");
        matches!(failure, NodeFailure::File { .. }) && named && failure.kind() == "file unusable"
    })
    .await;
    std::fs::write(&password, [0xff, 0xfe]).unwrap();
    is_down(&redlock, |failure| {
        failure.to_string() == "password_file: cannot read password: not UTF-8"
    })
    .await;
    std::fs::write(&password, "three").unwrap();
    outlives_its_ttl(&redlock, guard).await;
}

/// A source that can be read only once, such as the shell's `<(pass show redis)`, is read once.
#[cfg(all(feature = "config", target_os = "linux"))]
#[tokio::test(flavor = "multi_thread")]
async fn a_password_read_from_a_pipe_is_reused_on_reconnect() {
    use std::io::Write as _;
    use std::os::fd::AsRawFd as _;
    let cluster = cluster();
    let (reader, mut writer) = std::io::pipe().unwrap();
    writer.write_all(b"one\n").unwrap();
    drop(writer);
    let path = format!("/dev/fd/{}", reader.as_raw_fd());
    let builder = builder(&cluster).username("locks");
    let builder = builder.flag("--password-file", "password_file", &path);
    let redlock = builder.connect().await.unwrap();
    drop(reader);
    let guard = redlock.lock(KEY).await.unwrap();
    for node in 0..NODES {
        kill_connections(&cluster, node);
    }
    outlives_its_ttl(&redlock, guard).await;
}

/// Each token is an ACL user, and expires when the test deletes that user. Redis then closes the
/// user's connections, as a cloud service does. Redis 8.12 also closes a connection that has only
/// subscribed as that user, so only other servers must keep the connections at the deletion.
#[tokio::test(flavor = "multi_thread")]
async fn a_live_connection_reauthenticates_before_its_credentials_expire() {
    let cluster = cluster();
    let token = Arc::new(AtomicUsize::new(0));
    let issue = |number: usize| {
        let user = format!("token{number}");
        everywhere(
            &cluster,
            &[
                "ACL", "SETUSER", &user, "on", ">secret", "~*", "&*", "+@all",
            ],
        );
        token.store(number, Ordering::Relaxed);
    };
    issue(0);
    let current = Arc::clone(&token);
    let provider = move |_| {
        let user = format!("token{}", current.load(Ordering::Relaxed));
        #[expect(clippy::disallowed_methods, reason = "tokens expire by the wall clock")]
        let expiry = std::time::SystemTime::now() + Duration::from_secs(2);
        async move { Ok::<_, &str>(Login::new("secret").username(user).expires_at(expiry)) }
    };
    let redlock = builder(&cluster)
        .credentials(provider)
        .connect()
        .await
        .unwrap();
    all_up(&redlock).await;
    let guard = redlock.lock(KEY).await.unwrap();
    // The server's ids of the client's connections that are authenticated as this user.
    let connections_of = |number: usize| -> Vec<String> {
        let lists = (0..NODES).map(|node| cluster.command(node, &["CLIENT", "LIST"]).unwrap());
        let lists: Vec<_> = lists.collect();
        let lines = lists.iter().flat_map(|list| list.text().unwrap().lines());
        let lines = lines.filter(|line| line.contains(&format!(" user=token{number} ")));
        lines
            .map(|line| line.split(' ').next().unwrap().to_owned())
            .collect()
    };
    eventually(SLACK, "the probes have closed", || {
        connections_of(0).len() == NODES
    })
    .await;
    let connections = connections_of(0);
    for number in 1..3 {
        issue(number);
        let replaced = eventually(SLACK, "the token is replaced", || {
            connections_of(number) == connections
        });
        tokio::join!(replaced, async {
            give_back(redlock.lock("meanwhile").await.unwrap()).await;
        });
    }
    let keeps_connections = !closes_former_subscribers(&redlock);
    everywhere(&cluster, &["ACL", "DELUSER", "token0", "token1"]);
    give_back(redlock.lock("afterwards").await.unwrap()).await;
    if keeps_connections {
        assert_eq!(connections_of(2), connections);
    }
    outlives_its_ttl(&redlock, guard).await;
}

/// Whether the nodes are Redis 8.12 or later.
fn closes_former_subscribers(redlock: &Redlock) -> bool {
    let nodes = redlock.nodes();
    let facts = nodes[0].facts().unwrap();
    let parts = facts.version().split('.');
    let numbers = parts.map(|part| part.parse::<u32>().unwrap());
    facts.software() == "Redis" && numbers.ge([8, 12])
}

#[tokio::test(flavor = "multi_thread")]
async fn the_credentials_provider_is_called_per_connection_and_its_failures_are_reported() {
    let cluster = cluster();
    let password = Arc::new(Mutex::new(Ok("one")));
    let asked = Arc::new(AtomicUsize::new(0));
    let answers = Arc::clone(&password);
    let counted = Arc::clone(&asked);
    let provider = move |node: Arc<str>| {
        assert!(node.starts_with("127.0.0.1:"), "{node}");
        counted.fetch_add(1, Ordering::Relaxed);
        let answer: Result<&str, &str> = *answers.lock().unwrap();
        async move {
            match answer {
                Ok("slow") => std::future::pending().await,
                Ok("panic") => panic!("a bug of the program"),
                answer => answer.map(|password| Login::new(password).username("locks")),
            }
        }
    };
    let builder = builder(&cluster).credentials(provider);
    let redlock = builder.connect().await.unwrap();
    let guard = redlock.lock(KEY).await.unwrap();
    let asked = asked.load(Ordering::Relaxed);
    assert_eq!(asked, NODES, "once for each connection");

    *password.lock().unwrap() = Ok("two");
    set_password(&cluster, "two");
    all_up(&redlock).await;
    *password.lock().unwrap() = Err("the vault is sealed");
    set_password(&cluster, "three");
    let failed = |text: &'static str| {
        move |failure: &NodeFailure| {
            matches!(failure, NodeFailure::Credentials { .. })
                && failure.to_string() == format!("no credentials: {text}")
        }
    };
    is_down(&redlock, failed("the vault is sealed")).await;
    *password.lock().unwrap() = Ok("three");
    outlives_its_ttl(&redlock, guard).await;

    // A panic must not end the node's task.
    *password.lock().unwrap() = Ok("panic");
    set_password(&cluster, "three");
    is_down(&redlock, failed("the provider panicked")).await;
    *password.lock().unwrap() = Ok("three");
    all_up(&redlock).await;

    *password.lock().unwrap() = Ok("slow");
    set_password(&cluster, "three");
    is_down(&redlock, failed("none within 3s from the provider")).await;
}

/// The bug: the provider was called again for each member, within the timeout for that member.
#[tokio::test(flavor = "multi_thread")]
async fn cluster_members_share_one_call_of_the_credentials_provider() {
    let cluster = LocalCluster::builder().cluster_mode(ClusterMode::Joined { masters: NODES });
    let cluster = cluster.directive("user", "locks on >one ~* &* +@all");
    let cluster = cluster.start().unwrap();
    let calls = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&calls);
    let provider = move |_| {
        let is_first = counter.fetch_add(1, Ordering::Relaxed) == 0;
        let password = if is_first { "one" } else { "two" };
        async move { Ok::<_, &str>(Login::new(password).username("locks")) }
    };
    let builder = leases_of(TTL).nodes([cluster.url(1)]).credentials(provider);
    let redlock = builder.connect_timeout(SLACK).connect().await.unwrap();
    assert_eq!(calls.load(Ordering::Relaxed), 1);
    assert!(redlock.nodes()[0].is_connected());

    // The member that refuses the old password does not serve the locks.
    everywhere(&cluster, &["ACL", "SETUSER", "locks", "resetpass", ">two"]);
    kill_connections(&cluster, 2);
    eventually(SLACK, "the member is polled again", || {
        let clients = cluster.command(2, &["CLIENT", "LIST"]).unwrap();
        clients.text().unwrap().contains("user=locks")
    })
    .await;
}

/// The bug: the files for TLS were read only once. Here a new CA issues new certificates for both sides.
#[cfg(feature = "tls")]
#[tokio::test(flavor = "multi_thread")]
async fn certificate_file_rotation_keeps_held_locks() {
    let old = Authority::new("old");
    let new = Authority::new("new");
    let servers = LocalCluster::builder().tls(old.issue("127.0.0.1", Validity::Now));
    let cluster = servers.start().unwrap();
    let directory = tempfile::tempdir().unwrap();
    let [ca, certificate, key] =
        ["ca", "certificate", "key"].map(|name| directory.path().join(name));
    let install = |authority: &Authority| {
        let files = authority.issue("client", Validity::Now);
        std::fs::copy(files.ca, &ca).unwrap();
        std::fs::copy(files.certificate, &certificate).unwrap();
        std::fs::copy(files.key, &key).unwrap();
    };
    install(&old);
    let builder = builder(&cluster)
        .tls_ca_file(&ca)
        .tls_cert_file(&certificate)
        .tls_key_file(&key);
    let redlock = builder.connect().await.unwrap();
    let guard = redlock.lock(KEY).await.unwrap();

    let theirs = new.issue("127.0.0.1", Validity::Now);
    // All in one command, because a new certificate does not fit to the old key.
    let set = [
        "CONFIG",
        "SET",
        "tls-cert-file",
        theirs.certificate.to_str().unwrap(),
        "tls-key-file",
        theirs.key.to_str().unwrap(),
        "tls-ca-cert-file",
        theirs.ca.to_str().unwrap(),
    ];
    for node in 0..NODES {
        let reply = cluster.command(node, &set).unwrap();
        if reply.text() != Some("OK") && node == 0 {
            // Before Redis 7 these can only be set one at a time, so such a server has to be restarted.
            return println!("SKIPPED the rotation of certificates: {reply:?}");
        }
        kill_connections(&cluster, node);
    }
    // Half way: the key does not belong to the certificate.
    std::fs::copy(new.issue("other", Validity::Now).key, &key).unwrap();
    is_down(&redlock, |failure| {
        let text = failure.to_string();
        text.contains("tls_key_file: cannot read")
            && text.contains("does not match the certificate")
    })
    .await;
    install(&new);
    outlives_its_ttl(&redlock, guard).await;
}
