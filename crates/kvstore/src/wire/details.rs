//! What a server reports in addition to its [`StatusReport`](super::response::StatusReport), whose
//! encoding is released and cannot grow.

use std::borrow::Cow;

use bytes::{Bytes, BytesMut};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::frame::{Kind, Message};
use super::latency::LatencyReport;
use crate::store::FeatureLevel;
use crate::store::codec::{self, DecodeError};

/// The key that is read to confirm a leader. It need not exist.
#[cfg(feature = "client")]
pub(crate) const PROBE_KEY: &[u8] = b"\0health";

/// The most items in a list of a report.
const ITEMS_MAX: usize = 256;

/// A report has this much of a key.
#[cfg(feature = "service")]
const KEY_BYTES_MAX: usize = 1024;

/// Requests a [`DetailReport`]. A server responds with or without a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Details {
    /// How much longer the client waits, in milliseconds.
    pub timeout_ms: u32,
}

/// The version, disk and settings of one server.
///
/// The decoder ignores trailing bytes, so a later release can append fields without a new protocol
/// version. That release must accept a report that ends before its new fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DetailReport {
    /// The version of the server's program.
    pub version: String,
    /// The URL of its HTTP address, if it serves one.
    pub http_url: Option<String>,
    /// The free space on the disk of its data directory; `None` until it has joined a cluster.
    pub disk_free_bytes: Option<u64>,
    /// Why it refuses writes that add data, if it does.
    pub write_refusal: Option<WriteRefusal>,
    /// The number of corrupt log entries that it has yet to fetch from other servers.
    pub damaged_entries: u64,
    /// The settings that should be equal on all servers, as pairs of a configuration key and its
    /// value. Equal values have equal texts, also across releases.
    #[serde(deserialize_with = "codec::at_most::<ITEMS_MAX, _, _>")]
    pub settings: Vec<(String, String)>,
    /// The IDs of the other voters to which it has no connection.
    #[serde(deserialize_with = "codec::at_most::<ITEMS_MAX, _, _>")]
    pub unconnected_voters: Vec<String>,
    /// Its full name, if that differs from its ID. A report may end before this field.
    #[serde(skip)]
    pub name: Option<String>,
    /// The directory with the files of the etcd that it has replaced, until they are deleted. A
    /// report may end before this field.
    #[serde(skip)]
    pub etcd_files: Option<String>,
    /// The IDs of the members whose data differed from its own in the last comparison, unless its
    /// own had the majority. A report may end before this field.
    #[serde(skip)]
    pub differs_from: Vec<String>,
    /// The term of the last entry of its log, if it has a log. A moved server of release 0.2.0
    /// reads it. A report may end before this field.
    #[serde(skip)]
    pub last_term: Option<u64>,
    /// The Git commit from which its program was built, if that is known. A report may end before
    /// this field.
    #[serde(skip)]
    pub build_commit: Option<String>,
    /// The feature level at which it holds the cluster. A report may end before this field.
    #[serde(skip)]
    pub level_hold: Option<FeatureLevel>,
    /// The number of stored values, current or historical, that it has failed to read and not yet
    /// repaired. A report may end before this field.
    #[serde(skip)]
    pub damaged_values: u64,
    /// Some of their keys, as far as the caller may read them. Long keys are cut off. A report may
    /// end before this field.
    #[serde(skip)]
    pub damaged_keys: Vec<Bytes>,
    /// The step of the purge that is in progress, if there is one. A report may end before this
    /// field.
    #[serde(skip)]
    pub purge_step: Option<String>,
    /// The size of the value files that this purge has yet to replace. A report may end before this
    /// field.
    #[serde(skip)]
    pub purge_bytes_left: u64,
    /// The latency of its disk and links. The report of release 0.1.2 ends before this field.
    #[serde(skip)]
    pub latency: Option<LatencyReport>,
    /// Whether it is in contact with another cluster that has the same name. A report may end
    /// before this field.
    #[serde(skip)]
    pub sees_other_cluster: bool,
    /// The members that were added through etcd's API and have not joined. A report may end before
    /// this field.
    #[serde(skip)]
    pub reserved_members: Vec<ReservedMember>,
    /// Whether all its client connections are in use. A report may end before this field.
    #[serde(skip)]
    pub is_at_connection_limit: bool,
    /// The IDs of the members whose clocks differ from its own. A report may end before this field.
    #[serde(skip)]
    pub skewed_clocks: Vec<String>,
}

/// A reservation for a member that has not joined.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ReservedMember {
    /// Its ID in etcd's API.
    pub number: u64,
    /// The address from which its server may join.
    pub address: String,
    /// Whether it will stay a learner until it is promoted.
    pub is_learner: bool,
}

impl DetailReport {
    /// Keeps the first damaged keys that the caller may read, as far as they fit in a frame.
    #[cfg(feature = "service")]
    pub(crate) fn retain_damaged_keys(&mut self, may_read: impl Fn(&Bytes) -> bool) {
        let shown = self.damaged_keys.drain(..).filter(may_read).take(ITEMS_MAX);
        self.damaged_keys = shown.map(|key| key.slice(..key.len().min(KEY_BYTES_MAX))).collect();
    }
}

/// Why a server refuses writes. It is a name, so that clients can show reasons that are newer than
/// they are.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteRefusal(Cow<'static, str>);

impl WriteRefusal {
    /// The log has no space on the disk.
    pub const DISK_FULL: WriteRefusal = WriteRefusal(Cow::Borrowed("disk_full"));
    /// The files of the log were removed while the server was running.
    pub const LOG_REMOVED: WriteRefusal = WriteRefusal(Cow::Borrowed("log_removed"));
    /// The keys have reached the leader's quota, or the fixed limit of the store.
    pub const QUOTA: WriteRefusal = WriteRefusal(Cow::Borrowed("quota"));
    /// The server is quarantined, because its data differs from that of other members.
    pub const MISMATCH: WriteRefusal = WriteRefusal(Cow::Borrowed("mismatch"));
    /// The server takes no part in the cluster, because the leader has another history.
    pub const FORKED: WriteRefusal = WriteRefusal(Cow::Borrowed("forked"));
    /// This server leads, and an alarm of etcd's API is active.
    pub const ALARM: WriteRefusal = WriteRefusal(Cow::Borrowed("alarm"));

    /// The name on the wire and in JSON.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.0
    }
}

impl Message for Details {
    const KIND: Kind = Kind::DETAILS;

    fn encode_body(&self, out: &mut BytesMut) {
        codec::append(out, self);
    }

    fn decode_body(body: &Bytes) -> Result<Details, DecodeError> {
        codec::exact("Details", body)
    }
}

impl Message for DetailReport {
    const KIND: Kind = Kind::DETAIL_REPORT;

    fn encode_body(&self, out: &mut BytesMut) {
        codec::append(out, self);
        let required_end = out.len();
        // The report ends after the last of these fields that has a value.
        let ends = [
            append_optional(out, &self.name),
            append_optional(out, &self.etcd_files),
            append_optional(out, &self.differs_from),
            append_optional(out, &self.last_term),
            append_optional(out, &self.build_commit),
            append_optional(out, &self.level_hold),
            append_optional(out, &self.damaged_values),
            append_optional(out, &self.damaged_keys),
            append_optional(out, &self.purge_step),
            append_optional(out, &self.purge_bytes_left),
            append_optional(out, &self.latency),
            append_optional(out, &self.sees_other_cluster),
            append_optional(out, &self.reserved_members),
            append_optional(out, &self.is_at_connection_limit),
            append_optional(out, &self.skewed_clocks),
        ];
        out.truncate(ends.into_iter().flatten().max().unwrap_or(required_end));
    }

    fn decode_body(body: &Bytes) -> Result<DetailReport, DecodeError> {
        let (report, mut rest) = codec::take("DetailReport", body)?;
        // The fields are decoded in the order in which they are written here.
        Ok(DetailReport {
            name: take_optional(&mut rest)?,
            etcd_files: take_optional(&mut rest)?,
            differs_from: take_optional::<ServerIds>(&mut rest)?.0,
            last_term: take_optional(&mut rest)?,
            build_commit: take_optional(&mut rest)?,
            level_hold: take_optional(&mut rest)?,
            damaged_values: take_optional(&mut rest)?,
            damaged_keys: take_optional::<KeyList>(&mut rest)?.0,
            purge_step: take_optional(&mut rest)?,
            purge_bytes_left: take_optional(&mut rest)?,
            latency: take_optional(&mut rest)?,
            sees_other_cluster: take_optional(&mut rest)?,
            reserved_members: take_optional::<ReservedList>(&mut rest)?.0,
            is_at_connection_limit: take_optional(&mut rest)?,
            skewed_clocks: take_optional::<ServerIds>(&mut rest)?.0,
            ..report
        })
    }
}

/// Encodes a field, and returns where it ends unless it is empty.
fn append_optional<T: Default + PartialEq + Serialize>(
    out: &mut BytesMut,
    field: &T,
) -> Option<usize> {
    codec::append(out, field);
    (*field != T::default()).then_some(out.len())
}

/// Decodes the next field, which is empty if the report has ended.
fn take_optional<T: Default + DeserializeOwned>(rest: &mut &[u8]) -> Result<T, DecodeError> {
    if rest.is_empty() {
        return Ok(T::default());
    }
    let (field, after) = codec::take("DetailReport", rest)?;
    *rest = after;
    Ok(field)
}

#[derive(Default, Deserialize)]
struct ServerIds(#[serde(deserialize_with = "codec::at_most::<ITEMS_MAX, _, _>")] Vec<String>);

#[derive(Default, Deserialize)]
struct KeyList(#[serde(deserialize_with = "codec::at_most::<ITEMS_MAX, _, _>")] Vec<Bytes>);

#[derive(Default, Deserialize)]
struct ReservedList(
    #[serde(deserialize_with = "codec::at_most::<ITEMS_MAX, _, _>")] Vec<ReservedMember>,
);
