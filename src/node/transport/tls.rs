//! TLS over TCP: the handshake, and the validity periods of the certificates.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::client::verify_server_cert_signed_by_trust_anchor;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{CertificateError, ClientConfig, Error as TlsError, RootCertStore};

use super::connector::{Certificate, OpenedStream};
use super::login::AsyncSupplier;
use super::named_peer::NamedPeer;
use crate::error::{NodeFailure, TlsCause};
use crate::node::connection::{Stream, classify_errors};

/// The interval at which the host name is resolved again while a TLS handshake gets no reply.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(1);

/// The settings for the TLS handshake on a TCP connection.
#[derive(Clone)]
pub(crate) struct TlsClient {
    /// Supplies the TLS configuration. Called for each connection, because the files may change.
    pub(crate) config: AsyncSupplier<Arc<ClientConfig>>,
    /// The name to expect in the server's certificate, if it differs from the dialed host.
    pub(crate) server_name: Option<ServerName<'static>>,
    /// Whether `config` verifies the server's certificates. If not, their expiry does not matter.
    pub(crate) verifies_server: bool,
}

impl TlsClient {
    /// Performs the handshake. Fails if the host name stops leading to `peer` in the meantime,
    /// because the server is then probably hung, and has been replaced.
    pub(super) async fn handshake(
        self,
        config: Arc<ClientConfig>,
        host: String,
        stream: TcpStream,
        peer: Option<NamedPeer>,
    ) -> Result<OpenedStream, NodeFailure> {
        let server_name = match &self.server_name {
            Some(name) => name.clone(),
            None => ServerName::try_from(host.clone()).map_err(|_| NodeFailure::Tls {
                cause: TlsCause::WrongName,
                detail: format!("{host:?} is not a valid name for a certificate"),
            })?,
        };
        let own = config.client_auth_cert_resolver.resolve(&[], &[]);
        let connector = TlsConnector::from(config);
        let greeted = tokio::select! {
            biased;
            greeted = connector.connect(server_name, stream) => greeted,
            Some(failure) = wait_until_name_leaves(peer.as_ref()) => return Err(failure),
        };
        let stream = greeted.map_err(|error| classify_errors::from_socket_error(&error))?;
        let theirs = stream.get_ref().1.peer_certificates();
        let theirs = theirs.filter(|_| self.verifies_server).unwrap_or_default();
        let ours = own.as_ref().map_or(&[][..], |own| &own.cert);
        let chains = [(theirs, false), (ours, true)].into_iter();
        let certificates = chains.flat_map(|(chain, is_ours)| {
            let valid = chain.iter().filter_map(validity_period);
            valid.map(move |valid| Certificate { is_ours, valid })
        });
        Ok(OpenedStream {
            certificates: certificates.collect(),
            stream: Box::new(stream),
            peer,
        })
    }
}

/// Waits until the host name of `peer` has only other addresses; `None` if the host is no name.
async fn wait_until_name_leaves(peer: Option<&NamedPeer>) -> Option<NodeFailure> {
    let peer = peer?;
    loop {
        tokio::time::sleep(LOOKUP_INTERVAL).await;
        if peer.has_other_addresses().await {
            let detail = "the server did not answer, and its host name now has another address";
            return Some(classify_errors::unreachable(detail));
        }
    }
}

impl Stream for TlsStream<TcpStream> {
    fn reset_on_drop(&mut self) {
        self.get_mut().0.reset_on_drop();
    }
}

/// Returns a certificate's validity period. rustls exposes the period only in its errors, so this
/// verifies the certificate at a very early and a very late time. No CA is needed, because rustls
/// checks the dates first.
fn validity_period(certificate: &CertificateDer<'_>) -> Option<Range<SystemTime>> {
    const LAST: Duration = Duration::from_secs(u32::MAX as u64 * 1000);
    let certificate = ParsedCertificate::try_from(certificate).ok()?;
    let from = match verification_error(&certificate, Duration::ZERO) {
        Some(CertificateError::NotValidYetContext { not_before, .. }) => system_time(not_before)?,
        Some(_) | None => SystemTime::UNIX_EPOCH,
    };
    match verification_error(&certificate, LAST) {
        Some(CertificateError::ExpiredContext { not_after, .. }) => {
            Some(from..system_time(not_after)?)
        }
        Some(_) | None => None,
    }
}

/// Returns the error from verifying a certificate at Unix time `at`, without any trusted CA.
fn verification_error(
    certificate: &ParsedCertificate<'_>,
    at: Duration,
) -> Option<CertificateError> {
    let roots = RootCertStore::empty();
    let at = UnixTime::since_unix_epoch(at);
    match verify_server_cert_signed_by_trust_anchor(certificate, &roots, &[], at, &[]) {
        Err(TlsError::InvalidCertificate(refusal)) => Some(refusal),
        Ok(()) | Err(_) => None,
    }
}

fn system_time(time: UnixTime) -> Option<SystemTime> {
    SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(time.as_secs()))
}
