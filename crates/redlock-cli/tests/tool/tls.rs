//! TLS settings that can only be tested in a separate process.

use redlock_testing::{LocalCluster, TlsFiles};

use crate::certificates::{Authority, Validity};
use crate::named_block::named_block;
use crate::support::{Ended, Scene, shell};

/// `SSL_CERT_FILE` decides which CAs the system trusts. A test cannot change it for its own
/// process.
#[test]
fn system_cas_are_trusted() {
    let (ours, theirs) = (Authority::new("ours"), Authority::new("theirs"));
    let files = ours.issue("127.0.0.1", Validity::Now);
    let servers = LocalCluster::builder().nodes(1).tls(files);
    let scene = Scene::of(servers.directive("tls-auth-clients", "no"));
    let untrusted = "…not signed by a trusted CA…";
    for (authority, code, expected_stderr) in [(&ours, 0, ""), (&theirs, 69, untrusted)] {
        let trusted = authority.ca();
        let run = "redlock run --no-wait job -- true";
        scene
            .shell(&format!(
                "exec env SSL_CERT_FILE={} {run}",
                trusted.display()
            ))
            .finish()
            .tells(code, expected_stderr);
    }
}

#[test]
fn an_empty_system_trust_store_is_a_settings_error() {
    let nobody = "exec env SSL_CERT_FILE=/dev/null SSL_CERT_DIR=/nowhere";
    let check = "redlock config check --node rediss://a --node rediss://b";
    let ended = Ended::of(&mut shell(&format!("{nobody} {check}")));
    ended.tells(78, "…tls_ca_file: cannot read the certificates that…");
    assert_eq!(ended.stderr.matches("cannot read").count(), 1, "{ended:?}");
}

/// Runs the manual's `openssl` command as printed, with the constraint that is OpenSSL's default, and
/// with the algorithms that ring lacks.
#[test]
fn self_signed_certificate_is_accepted_only_if_it_is_not_marked_as_a_ca() {
    let manual = include_str!("../../../../docs/connecting.md");
    let reissue = named_block(manual, "self-signed");
    let as_ca = reissue.replace("CA:FALSE", "CA:TRUE");
    let p521 = reissue.replace("rsa:2048", "ec -pkeyopt ec_paramgen_curve:P-521");
    let sha512 = reissue.replace("rsa:2048", "ec -pkeyopt ec_paramgen_curve:P-256 -sha512");
    for (command, code, message) in [
        (&*as_ca, 69, "…CA:FALSE…"),
        (&p521, 69, "…P-521…"),
        (&sha512, 69, "…ECDSA with SHA-512…"),
        (reissue, 0, ""),
    ] {
        let directory = tempfile::tempdir().unwrap();
        Ended::of(shell(command).current_dir(&directory)).ends(0);
        let certificate = directory.path().join("server.pem");
        let files = TlsFiles {
            certificate: certificate.clone(),
            key: directory.path().join("server.key"),
            ca: certificate.clone(),
        };
        let servers = LocalCluster::builder().nodes(1).tls(files);
        let scene = Scene::of(servers.directive("tls-auth-clients", "no"));
        let arguments = format!(
            "run --no-wait --set tls_ca_file={} --set tls_server_name=lock-a.internal job -- true",
            certificate.display()
        );
        scene.run(&arguments).tells(code, message);
    }
}
