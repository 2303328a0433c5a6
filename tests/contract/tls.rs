//! TLS, and each way in which it can fail.

use std::time::Duration;

use redlock_quorum::testing::{LocalCluster, TlsFiles};
use redlock_quorum::{NodeFailure, NodeOptions, RedlockBuilder, TlsCause};

use crate::certificates::{Authority, Validity};
use crate::support::{
    SLACK, builder, builder_of, eventually, failures, give_back, no_quorum, servers, try_lock,
    with_tls,
};

const KEY: &str = "job";
const ADDRESS: &str = "127.0.0.1";

fn cluster(nodes: usize, files: TlsFiles) -> LocalCluster {
    let cluster = LocalCluster::builder().nodes(nodes);
    cluster.tls(files).start().unwrap()
}

/// A client that trusts this CA and has a certificate of it.
fn trusting(cluster: &LocalCluster, authority: &Authority) -> RedlockBuilder {
    with_tls(builder(cluster), authority.issue("client", Validity::Now))
}

/// Monitoring learns of an expiring certificate before connections fail.
#[tokio::test(flavor = "multi_thread")]
async fn node_status_reports_the_validity_of_server_and_client_certificates() {
    let authority = Authority::new("ours");
    let cluster = cluster(1, authority.issue(ADDRESS, Validity::Ending));
    let redlock = trusting(&cluster, &authority).connect().await.unwrap();
    let nodes = redlock.nodes();
    // The server may send the certificate of its CA as well.
    let [theirs, .., ours] = nodes[0].certificates() else {
        panic!("{nodes:?}")
    };
    assert!(!theirs.is_ours && ours.is_ours);
    let day = Duration::from_hours(24);
    let lasts = [theirs, ours].map(|one| one.valid.end.duration_since(one.valid.start).unwrap());
    assert!(
        day * 365 < lasts[0] && lasts[0] < day * 365 * 70 && lasts[1] > day * 365 * 79,
        "{lasts:?}"
    );
}

/// As on Heroku: the certificate is for another name, and its CA is not published. A second node
/// shows that the setting of one node does not turn off verification for the others.
#[tokio::test(flavor = "multi_thread")]
async fn verification_can_be_skipped_for_one_node() {
    let authority = Authority::new("unpublished");
    let servers = LocalCluster::builder()
        .nodes(2)
        .directive("tls-auth-clients", "no");
    let servers = servers
        .tls(authority.issue("elsewhere", Validity::Over))
        .start()
        .unwrap();
    let trusted = Authority::new("ours");
    let skipping = || NodeOptions::new(servers.url(0)).dangerous_skip_tls_verification(true);

    let redlock = builder_of([skipping()]).connect().await.unwrap();
    give_back(redlock.lock(KEY).await.unwrap()).await;
    assert_eq!(redlock.nodes()[0].certificates(), []);

    let both = builder_of([skipping(), servers.url(1).into()]).tls_ca_file(trusted.ca());
    let settings = both.clone().settings().unwrap();
    assert_eq!(settings.nodes_without_tls_verification().count(), 1);
    assert!(settings.warnings().concat().contains("impersonate"));
    let redlock = both.connect_lazy().unwrap();
    eventually(SLACK, "only the second node is refused", || {
        let nodes = redlock.nodes();
        nodes[0].is_connected() && matches!(nodes[1].failure(), Some(NodeFailure::Tls { .. }))
    })
    .await;
}

#[test]
fn a_ca_file_combined_with_skipped_verification_is_rejected() {
    let ca = Authority::new("ours");
    let node = || NodeOptions::new("rediss://a");
    for builder in [
        builder_of([node()]).tls_ca_file(ca.ca()),
        builder_of([node().tls_ca_file(ca.ca())]),
    ] {
        let errors = builder
            .dangerous_skip_tls_verification(true)
            .settings()
            .unwrap_err();
        assert_eq!(errors[0].setting(), "dangerous_skip_tls_verification");
    }
}

/// The files can be set for each node.
#[tokio::test(flavor = "multi_thread")]
async fn each_node_may_have_its_own_ca_and_tls_server_name() {
    let authorities = [(); 3].map(|()| Authority::new("ours"));
    let names = ["redis-a.internal", "redis-b.internal", ADDRESS];
    let servers = [0, 1, 2].map(|i| cluster(1, authorities[i].issue(names[i], Validity::Now)));
    let nodes = [0, 1, 2].map(|i| {
        let files = authorities[i].issue("client", Validity::Now);
        let node = NodeOptions::new(servers[i].url(0)).tls_server_name(names[i]);
        let node = node.tls_ca_file(files.ca);
        node.tls_cert_file(files.certificate)
            .tls_key_file(files.key)
    });
    let redlock = builder_of(nodes).quorum(3).connect().await.unwrap();
    give_back(redlock.lock(KEY).await.unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_tls_failure_is_reported_with_its_specific_cause() {
    let authority = Authority::new("ours");
    let stranger = Authority::new("theirs");
    let impostor = Authority::new("ours");
    let fake = impostor.issue("client", Validity::Now);
    let good = cluster(1, authority.issue(ADDRESS, Validity::Now));
    let over = cluster(1, authority.issue(ADDRESS, Validity::Over));
    let to_come = cluster(1, authority.issue(ADDRESS, Validity::ToCome));
    let nameless = cluster(1, authority.issue("", Validity::Now));
    let old = LocalCluster::builder().nodes(1);
    let old = old.tls(authority.issue(ADDRESS, Validity::Now));
    let old = old.directive("tls-protocols", "TLSv1.2").start().unwrap();
    let theirs = stranger.issue("client", Validity::Now);
    let anonymous = |cluster: &LocalCluster| builder(cluster).tls_ca_file(authority.ca());
    let with = |files: &TlsFiles, cluster| {
        anonymous(cluster)
            .tls_cert_file(&files.certificate)
            .tls_key_file(&files.key)
    };
    let table = [
        ("the system's CAs", builder(&good), TlsCause::UnknownIssuer),
        (
            "another CA",
            trusting(&good, &authority).tls_ca_file(stranger.ca()),
            TlsCause::UnknownIssuer,
        ),
        (
            "another CA of its name",
            trusting(&good, &authority).tls_ca_file(impostor.ca()),
            TlsCause::UnknownIssuer,
        ),
        ("expired", trusting(&over, &authority), TlsCause::Expired),
        (
            "not valid yet",
            trusting(&to_come, &authority),
            TlsCause::NotYetValid,
        ),
        (
            "another name",
            trusting(&good, &authority).tls_server_name("redis.internal"),
            TlsCause::WrongName,
        ),
        (
            "no subjectAltName",
            trusting(&nameless, &authority),
            TlsCause::NoName,
        ),
        (
            "no certificate of ours",
            anonymous(&good),
            TlsCause::ClientCertificate,
        ),
        (
            "another CA's certificate of ours",
            with(&theirs, &good),
            TlsCause::ClientCertificate,
        ),
        (
            "one of another CA of its name",
            with(&fake, &good),
            TlsCause::ClientCertificate,
        ),
        (
            "no certificate of ours, TLS 1.2",
            anonymous(&old),
            TlsCause::Other,
        ),
        (
            "another CA's certificate of ours, TLS 1.2",
            with(&theirs, &old),
            TlsCause::ClientCertificate,
        ),
    ];
    for (what, builder, expected) in table {
        // Several rounds, because the server's last message before it closes must never get lost.
        for _ in 0..5 {
            let redlock = builder.clone().connect().await.unwrap();
            let error = no_quorum(try_lock(&redlock, KEY).await);
            let [NodeFailure::Tls { cause, .. }] = failures(&error)[..] else {
                panic!("{what}: {error}");
            };
            assert_eq!(*cause, expected, "{what}: {error}");
            let text = format!("TLS: {expected}");
            assert!(error.to_string().contains(&text), "{what}: {error}");
        }
    }
    let redlock = trusting(&old, &authority).connect().await.unwrap();
    give_back(redlock.lock(KEY).await.unwrap()).await;
}

/// Both mismatches: a client without TLS, and a server without TLS.
#[tokio::test(flavor = "multi_thread")]
async fn mixing_tls_and_plaintext_fails_and_suggests_the_right_url_scheme() {
    let authority = Authority::new("ours");
    let secured = cluster(1, authority.issue(ADDRESS, Validity::Now));
    let plain = servers(1);
    let guarded = LocalCluster::builder().nodes(1);
    let guarded = guarded.directive("requirepass", "secret").start().unwrap();
    let without = || builder_of([secured.url(0).replace("rediss", "redis")]);
    let with = |cluster: &LocalCluster| {
        trusting(&plain, &authority).nodes([cluster.url(0).replace("redis", "rediss")])
    };
    let table = [
        ("a client without TLS", without(), "use rediss://"),
        (
            "one with a password",
            without().username("locks").password("secret"),
            "use rediss://",
        ),
        ("a server without TLS", with(&plain), "redis://"),
        ("one with a password", with(&guarded), "redis://"),
    ];
    for (what, builder, remedy) in table {
        let redlock = builder.connect().await.unwrap();
        eventually(SLACK, what, || {
            let nodes = redlock.nodes();
            let failure = nodes[0].failure().map(ToString::to_string);
            failure.is_some_and(|failure| failure.contains(remedy))
        })
        .await;
        no_quorum(try_lock(&redlock, KEY).await);
    }
}

#[test]
fn invalid_tls_files_and_options_are_rejected_with_the_setting_and_reason() {
    let authority = Authority::new("ours");
    let ours = authority.issue("client", Validity::Now);
    authority.issue("other", Validity::Now);
    std::fs::write(authority.file("empty"), "").unwrap();
    let broken = "-----BEGIN CERTIFICATE-----\n%%%\n-----END CERTIFICATE-----\n";
    std::fs::write(authority.file("broken"), broken).unwrap();
    std::fs::write(authority.file("large"), vec![b'\n'; (1 << 20) + 1]).unwrap();
    let three = || builder_of(["rediss://a", "rediss://b", "rediss://c"]).tls_ca_file(&ours.ca);
    let pair = |certificate: &str, key: &str| {
        three()
            .tls_cert_file(authority.file(certificate))
            .tls_key_file(authority.file(key))
    };
    let certificate = "client-2020.pem";
    let key = "client-2020.key";
    let table = [
        (
            three().tls_ca_file("/nowhere/ca"),
            "tls_ca_file",
            "/nowhere/ca: No such file",
        ),
        (
            three().tls_ca_file(authority.file("empty")),
            "tls_ca_file",
            "contains no PEM certificate",
        ),
        (
            three().tls_ca_file(authority.file("broken")),
            "tls_ca_file",
            "not PEM",
        ),
        (
            three().tls_ca_file(authority.file("large")),
            "tls_ca_file",
            "longer than 1048576 bytes",
        ),
        (
            three().tls_ca_file(&ours.key),
            "tls_ca_file",
            "contains no PEM certificate",
        ),
        (pair("nothing", key), "tls_cert_file", "No such file"),
        (
            pair(key, key),
            "tls_cert_file",
            "contains no PEM certificate",
        ),
        (pair(certificate, "nothing"), "tls_key_file", "No such file"),
        (
            pair(certificate, certificate),
            "tls_key_file",
            "contains no PEM private key",
        ),
        (
            pair(certificate, "other-2020.key"),
            "tls_key_file",
            "does not match the certificate",
        ),
        (
            three().tls_cert_file(&ours.certificate),
            "tls_cert_file",
            "must be given together with tls_key_file",
        ),
        (
            three().tls_key_file(&ours.key),
            "tls_key_file",
            "must be given together with tls_cert_file",
        ),
        (
            three().tls_server_name("two words"),
            "tls_server_name",
            "\"two words\"; must be a valid host name",
        ),
        (
            builder_of(["redis://a"]).tls_ca_file(&ours.ca),
            "tls_ca_file",
            "must be omitted, because no node has a rediss:// URL",
        ),
    ];
    for (builder, setting, text) in table {
        let mistakes = builder.settings().unwrap_err();
        let [mistake] = &mistakes[..] else {
            panic!("{setting}, {text}: {mistakes:?}")
        };
        assert_eq!(mistake.setting(), setting, "{mistake}");
        assert!(
            mistake.to_string().contains(text),
            "{text:?} is not in {mistake}"
        );
        let key = std::fs::read_to_string(&ours.key).unwrap();
        assert!(
            key.lines().all(|line| !mistake.to_string().contains(line)),
            "{mistake}"
        );
    }
    let node = NodeOptions::new("redis://a").tls_server_name("a");
    let mistakes = builder_of([node]).settings().unwrap_err();
    assert_eq!(mistakes[0].setting(), "nodes.tls_server_name");
}
