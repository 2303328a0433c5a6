//! The rustls configuration, built from the certificate and key files in the settings.

mod any_certificate;

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, Error as TlsError, RootCertStore};

use super::Location;
use super::nodes::{TlsOptions, common_setting_name};
use super::redact::Rejected;
use super::secret_files::ReloadableFile;
use super::secrets::{SKIPPED, Secrets};
use super::setting_path::SettingPath;
use crate::error::SettingsError;
use crate::types::sync::Mutex;
use any_certificate::AnyCertificate;

/// Maximum size of a PEM file in bytes. A system's bundle of all public CAs is about a quarter of
/// this size.
const PEM_BYTES_MAX: u64 = 1 << 20;

/// The TLS settings of a node's connection.
#[derive(Clone)]
pub(crate) struct TlsClient {
    pub(crate) files: Arc<TlsFiles>,
    /// The name in the server's certificate, if it is not the host of the URL.
    pub(crate) server_name: Option<ServerName<'static>>,
}

impl fmt::Debug for TlsClient {
    /// Omits the configuration, which holds the client's private key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsClient")
            .field("server_name", &self.server_name)
            .finish_non_exhaustive()
    }
}

/// A cache for building the TLS clients of all nodes. Nodes that are configured with the same files
/// share one [`TlsFiles`].
#[derive(Default)]
pub(in crate::config) struct TlsClientCache {
    system: Option<Result<Arc<RootCertStore>, SettingsError>>,
    known: Vec<(CacheKey, Arc<TlsFiles>)>,
}

/// The paths of the TLS files, and whether verification is skipped.
type CacheKey = ([Option<PathBuf>; 3], bool);

impl TlsClientCache {
    /// Builds the TLS settings of a node. Each option comes from `own`, or else from `common`.
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be read or has invalid content, or if the server's name is not valid
    /// in a certificate.
    pub(in crate::config) fn build_client(
        &mut self,
        location: &Location,
        own: &TlsOptions,
        common: &TlsOptions,
        secrets: &mut Secrets,
    ) -> Result<TlsClient, SettingsError> {
        let server_name = match own_or_common(
            "nodes.tls_server_name",
            &own.server_name,
            &common.server_name,
        ) {
            Some((setting, name)) => Some(parse_server_name(setting, name)?),
            // Only the configured hosts can be checked here. The host of a master that is
            // discovered through sentinels is checked once it is known.
            None => location
                .hosts()
                .try_for_each(|host| parse_server_name("nodes", host).map(drop))
                .map(|()| None)?,
        };
        Ok(TlsClient {
            files: self.shared_files(own, common, secrets)?,
            server_name,
        })
    }

    fn shared_files(
        &mut self,
        own: &TlsOptions,
        common: &TlsOptions,
        secrets: &mut Secrets,
    ) -> Result<Arc<TlsFiles>, SettingsError> {
        let skips_verification = skips_verification(own, common)?;
        let ca = own_or_common("nodes.tls_ca_file", &own.ca_file, &common.ca_file);
        let files = [
            ca.filter(|_| !skips_verification),
            own_or_common("nodes.tls_cert_file", &own.cert_file, &common.cert_file),
            own_or_common("nodes.tls_key_file", &own.key_file, &common.key_file),
        ];
        let paths = files.map(|file| file.map(|(_, path)| path.resolved()));
        let key = (paths, skips_verification);
        if let Some((_, files)) = self.known.iter().find(|(known, _)| *known == key) {
            return Ok(Arc::clone(files));
        }
        match files {
            [_, Some(cert), None] => {
                return Err(incomplete_pair_error(
                    cert,
                    "given together with tls_key_file",
                ));
            }
            [_, None, Some(key)] => {
                return Err(incomplete_pair_error(
                    key,
                    "given together with tls_cert_file",
                ));
            }
            [_, None, None] | [_, Some(_), Some(_)] => {}
        }
        if let Secrets::Skipped(settings) = secrets {
            let given = files.into_iter().flatten();
            settings.extend(given.map(|(setting, _)| common_setting_name(setting)));
            return Ok(Arc::new(TlsFiles::skipped(skips_verification)));
        }
        let system = if files[0].is_none() && !skips_verification {
            let system = &mut self.system;
            let roots = system.get_or_insert_with(|| load_system_roots().map(Arc::new));
            Some(roots.clone()?)
        } else {
            None
        };
        let mut opened = [None, None, None];
        for (opened, file) in opened.iter_mut().zip(files) {
            if let Some((setting, path)) = file {
                let shown = path.redacted_with_base(setting);
                let path = path.resolved();
                *opened = Some(ReloadableFile::open(setting, shown, &path, PEM_BYTES_MAX)?);
            }
        }
        let files = TlsFiles {
            files: opened,
            system_roots: system,
            skips_verification,
            is_skipped: false,
            cached_config: Mutex::default(),
        };
        files.load_config()?;
        let files = Arc::new(files);
        self.known.push((key, Arc::clone(&files)));
        Ok(files)
    }
}

/// The TLS files, and the cached rustls configuration that was last built from them.
pub(crate) struct TlsFiles {
    /// The CAs, the client's certificate, and its key.
    files: [Option<ReloadableFile>; 3],
    /// The CAs that the system trusts, if no CA file is set.
    system_roots: Option<Arc<RootCertStore>>,
    skips_verification: bool,
    /// Whether the files and the system's CAs were left unread, so that there is no configuration.
    is_skipped: bool,
    cached_config: Mutex<Option<(FileContents, Arc<ClientConfig>)>>,
}

/// The contents of the CA file, the client certificate file and the key file, where configured.
type FileContents = [Option<Vec<u8>>; 3];

impl TlsFiles {
    fn skipped(skips_verification: bool) -> Self {
        Self {
            files: [None, None, None],
            system_roots: None,
            skips_verification,
            is_skipped: true,
            cached_config: Mutex::default(),
        }
    }

    /// Whether the server's certificate is verified.
    pub(crate) fn verifies_server(&self) -> bool {
        !self.skips_verification
    }

    /// The first configured file, in the order CAs, certificate, key.
    pub(crate) fn first_file(&self) -> Option<&ReloadableFile> {
        self.files.iter().find_map(Option::as_ref)
    }

    /// Reads the files, and returns the configuration for their current content. While no file
    /// changes, the cached configuration is returned, so that TLS sessions can be resumed. This
    /// call blocks.
    ///
    /// # Errors
    ///
    /// [`SettingsError::File`] when a file cannot be read or has the wrong content, and
    /// [`SettingsError::NoCryptoProvider`].
    pub(crate) fn load_config(&self) -> Result<Arc<ClientConfig>, SettingsError> {
        if self.is_skipped {
            return Err(SettingsError::File {
                setting: "tls_ca_file",
                path: "the certificates".to_owned(),
                problem: SKIPPED.to_owned(),
            });
        }
        let mut contents = FileContents::default();
        for (content, file) in contents.iter_mut().zip(&self.files) {
            *content = file.as_ref().map(ReloadableFile::read).transpose()?;
        }
        let mut made = self.cached_config.lock();
        if let Some((of, config)) = &*made
            && *of == contents
        {
            return Ok(Arc::clone(config));
        }
        let config = self.build_config(&contents)?;
        *made = Some((contents, Arc::clone(&config)));
        Ok(config)
    }

    fn build_config(&self, contents: &FileContents) -> Result<Arc<ClientConfig>, SettingsError> {
        let [ca_pem, cert_pem, key_pem] = contents
            .each_ref()
            .map(|content| content.as_deref().unwrap_or_default());
        let [ca, cert, key] = &self.files;
        let roots = match (ca, &self.system_roots) {
            (Some(ca), _) => Arc::new(parse_ca_roots(ca, ca_pem)?),
            (None, system) => system
                .clone()
                .unwrap_or_else(|| Arc::new(RootCertStore::empty())),
        };
        let provider = crypto_provider().ok_or(SettingsError::NoCryptoProvider)?;
        let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .map_err(|error| SettingsError::Malformed {
                setting: "nodes",
                value: error.to_string(),
                expected: "TLS 1.2 or 1.3",
            })?;
        let builder = if self.skips_verification {
            let verifier = AnyCertificate::new(&provider);
            builder
                .dangerous()
                .with_custom_certificate_verifier(Arc::new(verifier))
        } else {
            builder.with_root_certificates(roots)
        };
        let config = match (cert, key) {
            (Some(cert), Some(key)) => builder
                .with_client_auth_cert(
                    parse_certificates(cert, cert_pem)?,
                    parse_private_key(key, key_pem)?,
                )
                .map_err(|error| client_cert_error(cert, key, &error))?,
            (None, _) | (_, None) => builder.with_no_client_auth(),
        };
        Ok(Arc::new(config))
    }
}

/// Whether a node accepts any certificate. A node may opt out of the CA for all nodes.
///
/// # Errors
///
/// Fails if a CA file would otherwise be ignored, because its user expects verification.
fn skips_verification(own: &TlsOptions, common: &TlsOptions) -> Result<bool, SettingsError> {
    let Some((setting, true)) = own_or_common(
        "nodes.dangerous_skip_tls_verification",
        &own.skips_verification,
        &common.skips_verification,
    ) else {
        return Ok(false);
    };
    if own.ca_file.is_some() || (common.ca_file.is_some() && own.skips_verification.is_none()) {
        return Err(SettingsError::Malformed {
            setting,
            value: "true".to_owned(),
            expected: "false if tls_ca_file is set, because that file would be ignored",
        });
    }
    Ok(true)
}

/// Returns the process-wide crypto provider if the program has installed one. The feature `tls` falls
/// back to ring, which needs only a C compiler to build.
#[allow(
    deprecated,
    reason = "programs that need post-quantum algorithms install a provider that has them"
)]
fn crypto_provider() -> Option<Arc<CryptoProvider>> {
    let provider = CryptoProvider::get_default().cloned();
    #[cfg(feature = "tls")]
    let provider = provider.or_else(|| {
        let ring = tokio_rustls::rustls::crypto::ring::default_provider();
        Some(Arc::new(ring))
    });
    provider
}

/// Builds the error for a client certificate and key that rustls rejected.
fn client_cert_error(
    cert: &ReloadableFile,
    key: &ReloadableFile,
    error: &TlsError,
) -> SettingsError {
    // `openssl x509 -req` creates a version 1 certificate unless it is given an extension.
    if let TlsError::InvalidCertificate(_) = error {
        return cert.file_error(&format!(
            "the certificate must be X.509 version 3; sign it with an extension, such as \
             basicConstraints=CA:FALSE ({error})"
        ));
    }
    key.file_error(&format!("the key does not match the certificate: {error}"))
}

/// Returns the node's own value, or else the value for all nodes, with the name of the setting that
/// supplied it.
fn own_or_common<'a, T>(
    setting: &'static str,
    own: &'a Option<T>,
    common: &'a Option<T>,
) -> Option<(&'static str, &'a T)> {
    own.as_ref()
        .map(|value| (setting, value))
        .or_else(|| Some((common_setting_name(setting), common.as_ref()?)))
}

/// Builds the error for a certificate without its key, or a key without its certificate.
fn incomplete_pair_error(
    (setting, path): (&'static str, &SettingPath),
    expected: &'static str,
) -> SettingsError {
    SettingsError::Malformed {
        setting,
        value: path.redacted_with_base(setting),
        expected,
    }
}

fn parse_server_name(
    setting: &'static str,
    name: &str,
) -> Result<ServerName<'static>, SettingsError> {
    ServerName::try_from(name.to_owned()).map_err(|_| SettingsError::Malformed {
        setting,
        value: format!("{:?}", Rejected(name)),
        expected: "a valid host name or IP address",
    })
}

fn load_system_roots() -> Result<RootCertStore, SettingsError> {
    let found = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(found.certs);
    if !roots.is_empty() {
        return Ok(roots);
    }
    let problem = found
        .errors
        .first()
        .map_or_else(|| "there are none".to_owned(), ToString::to_string);
    Err(SettingsError::File {
        setting: "tls_ca_file",
        path: "the certificates that the system trusts".to_owned(),
        problem: format!("{problem}; set tls_ca_file to a PEM file"),
    })
}

fn parse_ca_roots(file: &ReloadableFile, pem: &[u8]) -> Result<RootCertStore, SettingsError> {
    let mut roots = RootCertStore::empty();
    for certificate in parse_certificates(file, pem)? {
        roots
            .add(certificate)
            .map_err(|error| file.file_error(&error))?;
    }
    Ok(roots)
}

fn parse_certificates(
    file: &ReloadableFile,
    pem: &[u8],
) -> Result<Vec<CertificateDer<'static>>, SettingsError> {
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let certificates =
        certificates.map_err(|error| file.file_error(&format!("not PEM: {error}")))?;
    if certificates.is_empty() {
        return Err(file.file_error(&"it contains no PEM certificate"));
    }
    Ok(certificates)
}

/// Parses the private key. An error never repeats the content of the file.
fn parse_private_key(
    file: &ReloadableFile,
    pem: &[u8],
) -> Result<PrivateKeyDer<'static>, SettingsError> {
    PrivateKeyDer::from_pem_slice(pem).map_err(|_| {
        file.file_error(&"it contains no PEM private key; encrypted keys are not supported")
    })
}

#[cfg(all(test, feature = "tls"))]
mod tests;
