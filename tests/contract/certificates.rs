//! Certificates for TLS servers and clients, made for a single test.

use std::fs;
use std::path::PathBuf;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd,
};
use redlock_quorum::testing::TlsFiles;
use tempfile::TempDir;

/// Signs certificates. The files are removed when it is dropped.
pub(crate) struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
    directory: TempDir,
}

/// When a certificate is valid.
#[derive(Clone, Copy)]
pub(crate) enum Validity {
    Now,
    Over,
    ToCome,
    /// For another 20 hours.
    Ending,
}

impl Authority {
    pub(crate) fn new(name: &str) -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("ca.pem"), issuer.pem()).unwrap();
        Self { issuer, directory }
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(crate) fn ca(&self) -> PathBuf {
        self.file("ca.pem")
    }

    /// A certificate for a host name or an address, in files of its own; without `subjectAltName` if the name is empty.
    pub(crate) fn issue(&self, name: &str, validity: Validity) -> TlsFiles {
        let names = Some(name.to_owned()).filter(|name| !name.is_empty());
        let mut params = CertificateParams::new(Vec::from_iter(names)).unwrap();
        let (from, until) = match validity {
            Validity::Now => (2020, 2100),
            Validity::Over => (2019, 2021),
            Validity::ToCome => (2100, 2101),
            Validity::Ending => (2022, 2100),
        };
        (params.not_before, params.not_after) =
            (date_time_ymd(from, 1, 1), date_time_ymd(until, 1, 1));
        if let Validity::Ending = validity {
            #[expect(
                clippy::disallowed_methods,
                reason = "certificates are valid by the wall clock"
            )]
            let now = std::time::SystemTime::now();
            params.not_after = (now + std::time::Duration::from_hours(20)).into();
        }
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        let [certificate_file, key_file] =
            ["pem", "key"].map(|kind| self.file(&format!("{name}-{from}.{kind}")));
        fs::write(&certificate_file, certificate.pem()).unwrap();
        fs::write(&key_file, key.serialize_pem()).unwrap();
        TlsFiles {
            certificate: certificate_file,
            key: key_file,
            ca: self.ca(),
        }
    }
}
