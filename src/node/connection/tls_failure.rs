//! Classification of TLS errors, which any read or write may return.

use std::io;

use tokio_rustls::rustls::{AlertDescription, CertificateError, Error as TlsError, InvalidMessage};

use crate::error::TlsCause;

/// Returns the cause of a TLS error and a detail text, or `None` if `error` is not a TLS error.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "rustls's enums grow; all others are told by their text"
)]
pub(super) fn cause_and_detail(error: &io::Error) -> Option<(TlsCause, String)> {
    let tls = error.get_ref()?.downcast_ref::<TlsError>()?;
    let detail = match tls {
        TlsError::InvalidCertificate(CertificateError::ExpiredContext { time, not_after }) => {
            format!(
                "{} ago",
                format_hours_or_days(time.as_secs().saturating_sub(not_after.as_secs()))
            )
        }
        TlsError::InvalidCertificate(CertificateError::NotValidYetContext { time, not_before }) => {
            format!(
                "for another {}",
                format_hours_or_days(not_before.as_secs().saturating_sub(time.as_secs()))
            )
        }
        _ => tls.to_string(),
    };
    Some((classify_error(tls), detail))
}

/// Formats a number of seconds as whole hours or days.
fn format_hours_or_days(seconds: u64) -> String {
    match seconds / 3600 {
        0 => "less than an hour".to_owned(),
        hours @ 1..48 => format!("{hours} h"),
        hours => format!("{} days", hours / 24),
    }
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "rustls's enums grow; all others are told by their text"
)]
fn classify_error(error: &TlsError) -> TlsCause {
    match error {
        TlsError::InvalidCertificate(certificate) => match certificate {
            CertificateError::UnknownIssuer | CertificateError::BadSignature => TlsCause::UnknownIssuer,
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => TlsCause::Expired,
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
                TlsCause::NotYetValid
            }
            CertificateError::NotValidForNameContext { presented, .. } if presented.is_empty() => {
                TlsCause::NoName
            }
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
                TlsCause::WrongName
            }
            _ => TlsCause::ServerCertificate,
        },
        TlsError::AlertReceived(
            AlertDescription::CertificateRequired
            | AlertDescription::BadCertificate
            | AlertDescription::UnsupportedCertificate
            | AlertDescription::CertificateRevoked
            | AlertDescription::CertificateExpired
            | AlertDescription::CertificateUnknown
            | AlertDescription::UnknownCA
            // The certificate was not signed by the CA that it names as its issuer.
            | AlertDescription::DecryptError,
        ) => TlsCause::ClientCertificate,
        TlsError::InvalidMessage(InvalidMessage::InvalidContentType) => TlsCause::NotTls,
        _ => TlsCause::Other,
    }
}
