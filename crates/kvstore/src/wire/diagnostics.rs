//! The request of `kvctl support-bundle` and `kvctl config show --running`, and its response.

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use super::frame::{Kind, Message, postcard_message};
use crate::store::codec::{self, DecodeError};

/// The most settings in a report.
const SETTINGS_MAX: usize = 1024;

/// The most events in a report.
pub const EVENTS_MAX: usize = 256;

/// Requests a [`DiagnosticReport`]. It needs the role `root`, but no leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiagnosticRequest {
    /// How much longer the client waits, in milliseconds.
    pub timeout_ms: u32,
}

/// What a server knows about itself, without keys, values or secrets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiagnosticReport {
    /// The name of each setting with which it runs, and the value if there is one.
    #[serde(deserialize_with = "codec::at_most::<SETTINGS_MAX, _, _>")]
    pub settings: Vec<(String, Option<String>)>,
    /// Its metrics in the text format of Prometheus.
    pub metrics: String,
    /// The JSON lines of its recent events, oldest first.
    #[serde(deserialize_with = "codec::at_most::<EVENTS_MAX, _, _>")]
    pub events: Vec<String>,
}

postcard_message!(DiagnosticRequest, Kind::DIAGNOSTICS);
postcard_message!(DiagnosticReport, Kind::DIAGNOSTIC_REPORT);
