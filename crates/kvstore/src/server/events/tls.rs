//! The events of TLS: rejected connections, and reloads.

use std::net::SocketAddr;

use crate::clock::utc_time;
use crate::event::record::{Level, Record};
use crate::wire::tls::CertificateExpiry;

/// A client often has a few connections, and an audit needs the port of each.
const REJECTIONS_BURST: u32 = 5;

/// Rejections are summarized for each host and cause, so one client that retries hides no other.
///
/// Event `tls-rejected`: The server rejected or closed a connection. `listener` is `addr`, `http`
/// or `metrics_listen`.
pub(in crate::server) fn rejected(listener: &str, remote: SocketAddr, reason: &str) -> Record {
    let message = format!("{remote} on {listener}: {reason}");
    Record { burst: REJECTIONS_BURST, ..Record::new(Level::Warn, "tls-rejected", message) }
        .field("listener", listener)
        .field("remote", remote.to_string())
        .field("reason", reason)
        .group(format!("{listener} {} {reason}", remote.ip()))
}

/// Event `tls-reloaded`: The server reloaded its certificates. `expires` is their earliest expiry.
pub(in crate::server) fn reloaded(expiries: &[CertificateExpiry]) -> Record {
    let first = utc_time(expiries.iter().map(|it| it.not_after).min().unwrap_or_default());
    let message = format!("loaded the TLS files again; the first certificate expires at {first}");
    Record::new(Level::Info, "tls-reloaded", message).field("expires", first)
}
