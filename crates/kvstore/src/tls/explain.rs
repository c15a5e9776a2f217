//! Names the cause of a failed handshake. The side that rejects a certificate knows the details.
//! The other side receives only an alert, from which the cause can usually be told.

use std::{fmt, io};

use rustls::pki_types::UnixTime;
use rustls::{AlertDescription, CertificateError, Error, InvalidMessage};

use super::verifier::chain::{ChainError, Fault, Position, Usage};
use crate::clock::utc_time;

/// The most names of a certificate that a message lists.
const NAMES_MAX: usize = 8;
/// The most characters of an issuer's subject that a message shows.
const SUBJECT_CHARS_MAX: usize = 128;

/// The other side of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Remote {
    /// This program is a client, and has dialed a server.
    Server,
    /// This program is a server, and a client has connected.
    Client,
    /// Both sides are servers.
    Peer,
}

impl Remote {
    /// How a message refers to the other side, and to this one.
    fn names(self) -> (&'static str, &'static str) {
        match self {
            Remote::Server => ("the server", "the client certificate"),
            Remote::Client => ("the client", "this server's certificate"),
            Remote::Peer => ("the peer", "this server's certificate"),
        }
    }
}

/// Whether `bytes`, the first of a connection, begin a TLS handshake or alert.
#[must_use]
pub fn is_tls_record(bytes: &[u8]) -> bool {
    matches!(bytes, [0x15 | 0x16, 3, 0..=4, ..])
}

/// The cause of an error that came from TLS; `None` for any other error.
///
/// In TLS 1.3 a client completes its handshake before the server has verified it, so the server's
/// rejection is the error of the first read.
#[must_use]
pub fn explain(error: &io::Error, remote: Remote) -> Option<String> {
    Some(explain_tls(error.get_ref()?.downcast_ref()?, remote))
}

/// The cause of an error of rustls.
#[must_use]
pub fn explain_tls(error: &Error, remote: Remote) -> String {
    let (other, _) = remote.names();
    match error {
        Error::InvalidCertificate(error) => {
            format!("{other}'s certificate {}", certificate_problem(error))
        }
        Error::NoCertificatesPresented => {
            format!("{other} presented no certificate, and a certificate is required")
        }
        Error::AlertReceived(alert) => explain_alert(*alert, remote),
        Error::InvalidMessage(
            InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion,
        ) => format!("{other} does not use TLS: it sent plaintext"),
        Error::NoApplicationProtocol => {
            format!("{other} requested a protocol (ALPN) that this address does not serve")
        }
        Error::PeerIncompatible(reason) => format!(
            "{other} supports no TLS version or cipher in common; TLS 1.2 or 1.3 is required, and \
             [tls] may restrict that further ({reason:?})"
        ),
        error => format!("TLS error: {error}"),
    }
}

/// Completes the sentence "the certificate ...".
fn certificate_problem(error: &CertificateError) -> String {
    let date = |time: &UnixTime| utc_time(i64::try_from(time.as_secs()).unwrap_or(i64::MAX));
    let problem = match error {
        CertificateError::ExpiredContext { not_after, .. } => {
            return format!("expired at {}", date(not_after));
        }
        CertificateError::NotValidYetContext { not_before, .. } => {
            return format!("is not valid before {}; check the clocks", date(not_before));
        }
        CertificateError::NotValidForNameContext { expected, presented } => {
            let (host, names) = (expected.to_str(), list_names(presented));
            return format!("is not valid for the host {host}: it names {names}");
        }
        CertificateError::InvalidPurposeContext { required, .. } => {
            return format!("does not allow {required} in its extended key usage");
        }
        CertificateError::Expired => "has expired",
        CertificateError::NotValidYet => "is not valid yet; check the clocks",
        CertificateError::NotValidForName => "is not valid for this host",
        CertificateError::Revoked => "has been revoked",
        CertificateError::UnknownIssuer => "is signed by an unknown CA",
        CertificateError::BadSignature => {
            "is signed by an unknown CA that has the name of a trusted one, or is damaged"
        }
        CertificateError::ApplicationVerificationFailure => {
            "has none of the names in allowed_cns or allowed_hosts"
        }
        CertificateError::BadEncoding => "is damaged",
        CertificateError::Other(other) if other.0.is::<ChainError>() => return other.0.to_string(),
        other => return format!("is invalid: {other}"),
    };
    problem.to_owned()
}

/// Completes the sentence "the certificate ...".
impl fmt::Display for ChainError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Position::Issuer(subject) = &self.position {
            let subject: String = subject.chars().take(SUBJECT_CHARS_MAX).collect();
            write!(formatter, "chains to {subject:?}, which ")?;
        }
        self.fault.fmt(formatter)
    }
}

/// Completes a sentence whose subject is the certificate that has the fault.
impl fmt::Display for Fault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let problem = match self {
            Fault::Expired { not_after } => {
                &format!("expired at {}; renew that CA certificate", utc_time(*not_after))
            }
            Fault::NotValidYet { not_before } => {
                &format!("is not valid before {}; check the clocks", utc_time(*not_before))
            }
            Fault::Usage(Usage::Server) => {
                "does not allow server authentication in its extended key usage; use another CA"
            }
            Fault::Usage(Usage::Client) => {
                "does not allow client authentication in its extended key usage; use another CA"
            }
            Fault::NotCa => "is not a CA; use an issuer that has CA:TRUE in its basic constraints",
            Fault::NoCertSign => {
                "may not sign certificates; use an issuer that has keyCertSign in its key usage"
            }
            Fault::PathLength => {
                "has more intermediates below it than its path length allows; use a shorter chain"
            }
            Fault::NameConstraints => {
                "violates the name constraints of its CA; issue it with permitted names only"
            }
            Fault::Policy => {
                "lacks a certificate policy that its chain requires; issue it with a policy \
                 of its CA"
            }
            Fault::CriticalExtension => {
                "has an unsupported critical extension; reissue it without that extension"
            }
            Fault::SameAsIssuer => "has the name and the key of its CA; issue it with a new key",
            Fault::Malformed => "has a damaged or repeated extension; reissue it",
            Fault::Encoding => "is damaged or incorrectly encoded; reissue it",
            Fault::NegativeSerial => "has a negative serial number; reissue it",
            Fault::RsaKeySize { bits } => {
                &format!("has an RSA key of {bits} bits; reissue it with 2048 to 4096 bits")
            }
            Fault::KeyType => {
                "has an unsupported type of key; use RSA, ECDSA with P-256, P-384 or P-521, or \
                 Ed25519"
            }
            Fault::SignatureAlgorithm => {
                "has signed with an unsupported algorithm, such as SHA-1; sign with SHA-256"
            }
            Fault::TooComplex => "has too many intermediates or constrained names in its chain",
        };
        formatter.write_str(problem)
    }
}

impl std::error::Error for ChainError {}

impl ChainError {
    /// The error of our verifier inside one of rustls.
    pub(crate) fn of(error: &CertificateError) -> Option<&ChainError> {
        let CertificateError::Other(other) = error else { return None };
        other.0.downcast_ref()
    }
}

fn list_names(presented: &[String]) -> String {
    let escape = |name: &String| name.escape_debug().take(255).collect::<String>();
    let names: Vec<String> = presented.iter().take(NAMES_MAX).map(escape).collect();
    match presented.len() {
        0 => "no host in its subject alternative names".to_owned(),
        1..=NAMES_MAX => names.join(", "),
        count => format!("{} and {} more", names.join(", "), count - NAMES_MAX),
    }
}

fn explain_alert(alert: AlertDescription, remote: Remote) -> String {
    let (other, own) = remote.names();
    let cause = match (alert, remote) {
        (AlertDescription::CertificateExpired, _) => "it has expired or is not valid yet",
        (AlertDescription::CertificateRevoked, _) => "it has been revoked",
        (AlertDescription::UnknownCA, _) => "it is signed by an unknown CA",
        (AlertDescription::DecryptError, _) => {
            "its signature is invalid; it may be signed by an unknown CA with the name of a \
             trusted one"
        }
        (AlertDescription::UnsupportedCertificate, _) => {
            "its extended key usage does not allow this use"
        }
        (AlertDescription::AccessDenied, _) => "it has none of the allowed names",
        (AlertDescription::BadCertificate, Remote::Peer) => "it is not valid for this host",
        // Go sends this alert for every certificate that it cannot verify.
        (AlertDescription::BadCertificate, Remote::Client) => {
            "it is not valid for the host that the client dialed, or the client does not trust it"
        }
        (AlertDescription::BadCertificate, _) => "it is invalid",
        // rustls sends this alert for every `ChainError`.
        (AlertDescription::CertificateUnknown, _) => {
            "it is invalid, or its issuer has expired or may not sign it"
        }
        (AlertDescription::CertificateRequired, _) => {
            return format!("{other} requires a client certificate, and none was presented");
        }
        (AlertDescription::NoApplicationProtocol, _) => {
            return format!(
                "{other} still runs etcd, or serves another protocol here; with `kvctl serve`, use \
                 its `addr`, not its `http`"
            );
        }
        (AlertDescription::ProtocolVersion, Remote::Server | Remote::Peer) => {
            return format!("{other} does not use TLS on this address: it expects plaintext");
        }
        (alert, _) => return format!("{other} ended the TLS connection with the alert {alert:?}"),
    };
    format!("{other} rejected {own}: {cause}")
}
