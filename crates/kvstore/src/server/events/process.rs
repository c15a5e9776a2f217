//! Events of the process: its start, its end, and what it warns of.

use std::net::SocketAddr;
use std::time::Duration;

use super::description::{Entries, event};
use crate::event::field::milliseconds;
use crate::event::record::{Level, Record};
use crate::store::FeatureLevel;

/// Event `recovered`: The server read its log at startup.
pub(super) fn recovered(term: u64, entries: u64, snapshot: u64, took: Duration) -> Record {
    let (ms, count) = (milliseconds(took), Entries(entries));
    let base = match snapshot {
        0 => "no snapshot".to_owned(),
        index => format!("snapshot at index {index}"),
    };
    event("recovered")
        .field("term", term)
        .field("entries", entries)
        .field("snapshot", snapshot)
        .field("took_ms", took)
        .line("recovered", format!("the log in {ms} ms: term {term}, {count}, {base}"))
}

/// Event `torn-tail`: The server discarded an incomplete last write.
pub(super) fn torn_tail(segment: u64, offset: u64, bytes: u64) -> Record {
    event("torn-tail").field("segment", segment).field("offset", offset).field("bytes", bytes).line(
        "torn tail",
        format!(
            "discarded {bytes} bytes at offset {offset} of segment {segment}: the last write is \
             incomplete or damaged"
        ),
    )
}

/// Event `listening`: The server accepts connections.
pub(super) fn listening(address: &str, listens_on: &[SocketAddr], data: &str) -> Record {
    let listens_on: Vec<String> = listens_on.iter().map(ToString::to_string).collect();
    let place = match listens_on.as_slice() {
        [only] if only == address => address.to_owned(),
        _ => format!("{}, advertised as {address}", listens_on.join(" and ")),
    };
    event("listening")
        .field("address", address)
        .field("listen", listens_on.join(","))
        .field("data", data)
        .line("listening", format!("on {place}, data directory {data}"))
}

/// Event `http`: The server accepts HTTP connections. Commas separate several URLs.
pub(in crate::server) fn http_listening(url: &str, listens_on: &[SocketAddr]) -> Record {
    let listens_on: Vec<String> = listens_on.iter().map(ToString::to_string).collect();
    let place = match listens_on.as_slice() {
        [only] if url.split_once("://").is_some_and(|(_, address)| address == only) => {
            url.to_owned()
        }
        _ => format!("{}, advertised as {url}", listens_on.join(" and ")),
    };
    Record::new(Level::Info, "http", format!("etcd's API on {place}"))
        .field("url", url)
        .field("listen", listens_on.join(","))
}

/// Event `feature-level`: The feature level rose, or a restarted server replayed that change.
pub(super) fn level_raised(level: FeatureLevel) -> Record {
    let features = match level >= FeatureLevel::ETCD {
        true => "history, transactions, leases and etcd's API",
        false => "history, transactions and leases",
    };
    let text = format!(
        "level {level} enables {features}; older kvctl versions can no longer run in this cluster"
    );
    event("feature-level").field("level", u64::from(level.0)).line("features", text)
}

pub(super) fn warning(text: &str) -> Record {
    event("warning").field("text", text).line("warning", text)
}

/// Event `reload`: The server received a reload signal. The configuration is read only at startup.
pub(super) fn reload_requested(signal: &str) -> Record {
    event("reload").field("signal", signal).line(
        "reload",
        format!(
            "{signal} ignored: the configuration is read only at startup; restart the server to \
             apply changes"
        ),
    )
}

/// Event `stopping`: A graceful shutdown started.
pub(super) fn stopping() -> Record {
    event("stopping").line("stopping", "shutdown requested; finishing in-flight requests")
}

/// Event `stopped`: The shutdown is complete.
pub(super) fn stopped() -> Record {
    event("stopped").line("stopped", "the log is closed")
}
