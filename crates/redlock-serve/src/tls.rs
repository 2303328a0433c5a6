//! TLS for client connections.

use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use redlock_quorum::internal::{redact_rejected, redact_secret_path};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::server::TlsStream;

/// The TLS configuration of a server: its certificate and private key.
#[derive(Clone)]
pub struct Tls(TlsAcceptor);

impl Tls {
    /// Reads a certificate chain, which begins with the server's own certificate, and its private
    /// key. Both files are in PEM format.
    ///
    /// # Errors
    ///
    /// A file cannot be read or has invalid contents, or the key does not match the certificate.
    pub fn from_files(certificates: &Path, key: &Path) -> io::Result<Self> {
        let chain_error = |error: String| {
            let path = redact_rejected(&certificates.to_string_lossy());
            io::Error::other(format!("{path}: {error}"))
        };
        let chain = CertificateDer::pem_file_iter(certificates)
            .and_then(Iterator::collect::<Result<Vec<_>, _>>);
        let chain = chain.map_err(|error| chain_error(error.to_string()))?;
        let secret = read_private_key(key).map_err(|error| {
            let path = redact_secret_path(Path::new(""), key);
            io::Error::other(format!("{path}: {error}"))
        })?;
        #[allow(
            deprecated,
            reason = "ring lacks post-quantum algorithms, but needs only a C compiler to build"
        )]
        let config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .and_then(|config| config.with_no_client_auth().with_single_cert(chain, secret))
            .map_err(|error| chain_error(error.to_string()))?;
        Ok(Self(TlsAcceptor::from(Arc::new(config))))
    }

    pub(crate) async fn accept(&self, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        self.0.accept(stream).await
    }
}

/// Reads a private key. The parser's error is dropped, because it may quote a line of the file.
fn read_private_key(path: &Path) -> io::Result<PrivateKeyDer<'static>> {
    PrivateKeyDer::from_pem_slice(&fs::read(path)?)
        .map_err(|_| io::Error::other("it contains no PEM private key"))
}
