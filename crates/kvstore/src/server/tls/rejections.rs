//! Logs rejected connections. Any host can cause them, so their rate is limited: for each address
//! and cause, so that one client that retries hides no other, and in total.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::port::Port;
use crate::server::events::{TlsEvent, TlsEventSink};

const WINDOW: Duration = Duration::from_secs(10);
/// The most events in a window that have the same address and cause.
const REPEATS_MAX: u32 = 5;
/// The most events in a window.
const EVENTS_MAX: u32 = 100;
const REASON_BYTES_MAX: usize = 512;

/// The log of rejected connections. Clones share the limits, on any thread.
#[derive(Clone)]
pub(crate) struct Rejections {
    events: TlsEventSink,
    limiter: Arc<Mutex<Limiter>>,
}

#[derive(Default)]
struct Limiter {
    window_start: Option<Instant>,
    counts: BTreeMap<(Port, IpAddr, String), u32>,
    total: u32,
    /// The rejections that were not logged since the last one that was.
    suppressed: u64,
}

impl Rejections {
    pub(in crate::server) fn new(events: TlsEventSink) -> Rejections {
        Rejections { events, limiter: Arc::default() }
    }

    pub(in crate::server) fn report(
        &self,
        port: Port,
        remote: SocketAddr,
        reason: impl Into<String>,
    ) {
        let mut reason = reason.into();
        reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
        let key = (port, remote.ip(), reason.clone());
        let admitted =
            self.limiter.lock().unwrap_or_else(PoisonError::into_inner).admit(key, Instant::now());
        if let Some(suppressed) = admitted {
            (self.events)(&TlsEvent::rejected(port.key(), remote, &reason, suppressed));
        }
    }

    /// Reports a TLS handshake on an address without TLS.
    pub(in crate::server) fn report_unexpected_tls(&self, port: Port, remote: SocketAddr) {
        let reason = "the other side uses TLS, but this server has no [tls] and expects plaintext";
        self.report(port, remote, reason);
    }

    /// Reports plaintext on an address that requires TLS.
    pub(in crate::server) fn report_plaintext(&self, port: Port, remote: SocketAddr) {
        self.report(port, remote, "the other side sent plaintext, but this server requires TLS");
    }
}

impl Limiter {
    /// Returns the number of suppressed rejections if this one is to be logged.
    fn admit(&mut self, key: (Port, IpAddr, String), now: Instant) -> Option<u64> {
        if self.window_start.is_none_or(|start| now.duration_since(start) >= WINDOW) {
            (self.window_start, self.total) = (Some(now), 0);
            self.counts.clear();
        }
        if self.total >= EVENTS_MAX || self.counts.get(&key) >= Some(&REPEATS_MAX) {
            self.suppressed += 1;
            return None;
        }
        *self.counts.entry(key).or_default() += 1;
        self.total += 1;
        Some(std::mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_rejection_hides_no_other_and_is_counted() {
        let key = |host, reason: &str| (Port::Http, IpAddr::from([10, 0, 0, host]), reason.into());
        let (mut limiter, now) = (Limiter::default(), Instant::now());
        let logged = (0..25).filter_map(|_| limiter.admit(key(1, "expired"), now));
        assert_eq!(logged.count(), 5);
        assert_eq!(limiter.admit(key(1, "revoked"), now), Some(20));
        let logged = (2..=201).filter_map(|host| limiter.admit(key(host, "expired"), now));
        assert_eq!(logged.count(), 94);
        assert_eq!(limiter.admit(key(1, "expired"), now + WINDOW), Some(106));
    }
}
