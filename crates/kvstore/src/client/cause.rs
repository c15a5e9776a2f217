//! Why a server could not be used. Callers decide by these types, never by their messages.

use crate::store::auth::AuthError;
use crate::wire::response::ErrorReply;
use std::time::Duration;

/// The cause of a [`ServerCondition`](crate::client::ServerCondition).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Cause {
    /// The server did not respond within this time.
    #[error("timed out after {}", short_time(*.0))]
    TimedOut(Duration),
    /// No process listens at the address.
    #[error("connection refused")]
    ConnectionRefused,
    /// The host name could not be resolved.
    #[error("{0}")]
    NameLookup(String),
    /// The server's cluster ID differs from the one that this client saw first.
    #[error(
        "belongs to another cluster, which may lack acknowledged writes; restart this program to \
         use the new one"
    )]
    OtherCluster,
    /// One side rejected the other's certificate, or only one side uses TLS.
    #[error("TLS: {1}")]
    Tls(TlsProblem, String),
    /// The server has not accepted the user, or has denied the request.
    #[error("{0}")]
    Access(AuthError),
    /// Any other cause, on which no decision depends.
    #[error("{0}")]
    Other(String),
}

impl Cause {
    pub(super) fn other(text: impl ToString) -> Cause {
        Cause::Other(text.to_string())
    }
}

fn short_time(time: Duration) -> String {
    match time.subsec_millis() == 0 && time.as_secs() > 0 {
        true => format!("{} s", time.as_secs()),
        false => format!("{} ms", time.as_millis()),
    }
}

impl From<ErrorReply> for Cause {
    fn from(error: ErrorReply) -> Cause {
        error.code.access_error().map_or(Cause::Other(error.text), Cause::Access)
    }
}

/// Why TLS failed between a client and a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsProblem {
    /// Only the server uses TLS.
    Required,
    /// Only the client uses TLS.
    NotUsed,
    /// The address serves another protocol over TLS, such as HTTP.
    OtherProtocol,
    /// The server requires a client certificate.
    ClientCertificateMissing,
    /// The server has rejected the client certificate.
    ClientCertificateRejected,
    /// A CA in the chain of the server's certificate is invalid.
    InvalidIssuer,
    /// The client does not trust the CA of the server's certificate.
    UnknownCa,
    /// The server's certificate does not name the host that the client dialed.
    WrongHost,
    /// The server's certificate is invalid for another reason.
    InvalidCertificate,
    /// Any other problem.
    Other,
}

impl TlsProblem {
    /// What the user should do.
    pub(crate) fn hint(self) -> Option<&'static str> {
        Some(match self {
            Self::Required => {
                "give the CA with --cacert, KVCTL_CACERT or [tls] in the configuration"
            }
            Self::NotUsed => "check the address; for plaintext, omit --cacert and the [tls] table",
            Self::ClientCertificateMissing => "give one with --cert and --key, or in [tls.client]",
            Self::ClientCertificateRejected => "check --cert and --key; see: kvctl help cert issue",
            Self::InvalidIssuer => {
                "check the CA certificates in --cacert and in the server's certificate file"
            }
            Self::UnknownCa => "give the CA that signed the server's certificate with --cacert",
            Self::WrongHost => {
                "use a host that the certificate names, or see: kvctl help cert issue"
            }
            Self::InvalidCertificate => {
                "replace the server's certificate; see: kvctl help cert issue"
            }
            Self::OtherProtocol | Self::Other => return None,
        })
    }

    /// Classifies an error of the client's TLS library.
    #[cfg(feature = "tls")]
    pub(super) fn of(error: &rustls::Error) -> TlsProblem {
        use crate::tls::{ChainError, Position};
        use rustls::{AlertDescription as Alert, CertificateError, Error, InvalidMessage};
        match error {
            Error::InvalidCertificate(error) => match error {
                CertificateError::UnknownIssuer | CertificateError::BadSignature => Self::UnknownCa,
                CertificateError::NotValidForName
                | CertificateError::NotValidForNameContext { .. } => Self::WrongHost,
                _ if ChainError::of(error).is_some_and(|it| it.position != Position::Leaf) => {
                    Self::InvalidIssuer
                }
                _ => Self::InvalidCertificate,
            },
            Error::InvalidMessage(
                InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion,
            )
            | Error::AlertReceived(Alert::ProtocolVersion) => Self::NotUsed,
            Error::AlertReceived(Alert::NoApplicationProtocol) => Self::OtherProtocol,
            Error::AlertReceived(Alert::CertificateRequired) => Self::ClientCertificateMissing,
            Error::AlertReceived(
                Alert::CertificateExpired
                | Alert::CertificateRevoked
                | Alert::UnknownCA
                | Alert::DecryptError
                | Alert::UnsupportedCertificate
                | Alert::AccessDenied
                | Alert::BadCertificate
                | Alert::CertificateUnknown,
            ) => Self::ClientCertificateRejected,
            _ => Self::Other,
        }
    }
}
