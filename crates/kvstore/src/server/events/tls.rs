//! The events of TLS: rejected connections, and reloads.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use super::description::{Description, Field};
use crate::tls::utc_time;
use crate::wire::tls::CertificateExpiry;

/// Where the events of TLS go.
pub type TlsEventSink = Arc<dyn Fn(&TlsEvent) + Send + Sync>;

/// An event of TLS. It is not an [`Event`](super::Event), because programs match on that enum
/// exhaustively.
pub struct TlsEvent(Description);

impl TlsEvent {
    /// The name of the event that a connection was rejected.
    pub const REJECTED: &str = "tls-rejected";
    /// The name of the event that the certificates were loaded again.
    pub const RELOADED: &str = "tls-reloaded";

    pub(crate) fn rejected(
        listener: &str,
        remote: SocketAddr,
        reason: &str,
        suppressed: u64,
    ) -> TlsEvent {
        let more = match suppressed {
            0 => String::new(),
            count => format!(" (earlier rejections not logged: {count})"),
        };
        let description = Description::named(TlsEvent::REJECTED)
            .field("listener", listener)
            .field("remote", remote.to_string())
            .field("reason", reason)
            .field("suppressed", suppressed);
        TlsEvent(
            description.line("tls", format!("rejected {remote} on {listener}: {reason}{more}")),
        )
    }

    pub(crate) fn reloaded(expiries: &[CertificateExpiry]) -> TlsEvent {
        let first = utc_time(expiries.iter().map(|it| it.not_after).min().unwrap_or_default());
        let text = format!("reloaded the certificates; the first expires at {first}");
        TlsEvent(Description::named(TlsEvent::RELOADED).field("expires", first).line("tls", text))
    }

    /// The `reload` event of a server with TLS.
    #[must_use]
    pub fn reload_requested(signal: &str) -> TlsEvent {
        let text = format!("{signal}: reloading the TLS files; other settings need a restart");
        TlsEvent(Description::named("reload").field("signal", signal).line("reload", text))
    }

    /// The name that programs look for.
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.0.name
    }

    /// The details for programs.
    #[must_use]
    pub fn fields(&self) -> Vec<(&'static str, Field)> {
        self.0.fields.clone()
    }
}

impl fmt::Display for TlsEvent {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0.line)
    }
}
