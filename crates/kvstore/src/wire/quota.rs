//! The request that lists or changes the quotas of prefixes, and its response, from protocol
//! version 7.

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use super::frame::{Kind, Message, postcard_message};
use crate::store::codec::{self, DecodeError};
use crate::store::prefix_quota::{QUOTAS_MAX, QuotaChange, QuotaStatus};

/// Requests a [`QuotaReport`]. Any server may respond.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaRequest {
    /// How much longer the client waits, in milliseconds.
    pub timeout_ms: u32,
    /// What is changed first. A change has no session.
    pub change: Option<QuotaChange>,
}

/// The quotas of the prefixes that the caller may read, sorted by prefix.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaReport(
    #[serde(deserialize_with = "codec::at_most::<QUOTAS_MAX, _, _>")] pub Vec<QuotaStatus>,
);

postcard_message!(QuotaRequest, Kind::QUOTA);
postcard_message!(QuotaReport, Kind::QUOTA_REPORT);
