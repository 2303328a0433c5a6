use super::*;

/// Made by `openssl x509 -req` without an extension, and valid for a hundred years.
const VERSION_1: &str = "\
-----BEGIN CERTIFICATE-----
MIIBHjCBxQIUUCF61U1dSgsMfM2MCWkg3Nzvv5swCgYIKoZIzj0EAwIwETEPMA0G
A1UEAwwGY2xpZW50MCAXDTI2MTIyNDAyMDQ1NFoYDzIxMjYxMTMwMDIwNDU0WjAR
MQ8wDQYDVQQDDAZjbGllbnQwWTATBgcqhkjOPQIBBggqhkjOPQMBBwNCAAS/848v
Op+TPv6mTF2BgCPEGkvhIj62q8/A5XfUzky3yYfU0b6DByVJLFoCYVJssAJ17VKO
ZMDOfEfLXzfYVugCMAoGCCqGSM49BAMCA0gAMEUCICTRs/pxAoes6b1NZ+Nhi1eH
46J7iHjBTCSaUFKfv2ZzAiEAxEFHnZKLeedjoue3FpedDzaTUWaSJLmOnDaHfJAr
G1Y=
-----END CERTIFICATE-----
";
const ITS_KEY: &str = "\
-----BEGIN PRIVATE KEY-----
MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQgT4BB7aRxMMAzXdg4
TRIQF9WNWZTkSlB8DuA0Zy3RcFWhRANCAAS/848vOp+TPv6mTF2BgCPEGkvhIj62
q8/A5XfUzky3yYfU0b6DByVJLFoCYVJssAJ17VKOZMDOfEfLXzfYVugC
-----END PRIVATE KEY-----
";

/// The bug: the error said "not the key of the certificate", although the key matched.
#[test]
fn a_certificate_of_version_1_is_not_blamed_on_its_key() {
    let directory = tempfile::tempdir().unwrap();
    let [ca, cert, key] =
        [("ca", VERSION_1), ("cert", VERSION_1), ("key", ITS_KEY)].map(|(name, pem)| {
            let path = directory.path().join(name);
            std::fs::write(&path, pem).unwrap();
            Some(path)
        });
    let options = TlsOptions {
        ca_file: ca.map(SettingPath::new),
        cert_file: cert.map(SettingPath::new),
        key_file: key.map(SettingPath::new),
        ..TlsOptions::default()
    };
    let refused = TlsClientCache::default().shared_files(
        &options,
        &TlsOptions::default(),
        &mut Secrets::Read,
    );
    let Err(SettingsError::File {
        setting, problem, ..
    }) = refused.map(drop)
    else {
        panic!("it is taken")
    };
    assert_eq!(setting, "nodes.tls_cert_file");
    assert!(problem.contains("version 3"), "{problem}");
}

#[test]
fn the_process_default_crypto_provider_is_used_if_one_is_installed() {
    // All tests of this process then share it.
    CryptoProvider::clone(&crypto_provider().unwrap())
        .install_default()
        .unwrap();
    assert!(Arc::ptr_eq(
        &crypto_provider().unwrap(),
        CryptoProvider::get_default().unwrap()
    ));
}
