//! The request for what fills the store, and its response.

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use super::frame::{Kind, Message};
use super::request::Consistency;
use crate::store::codec::{self, DecodeError};
use crate::store::usage::{UsageQuery, UsageReport};

/// Requests a [`UsageReport`]. Any server may respond.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageRequest {
    /// How much longer the client waits, in milliseconds.
    pub timeout_ms: u32,
    /// How fresh the state must be.
    pub consistency: Consistency,
    /// What is measured.
    pub query: UsageQuery,
}

impl Message for UsageRequest {
    const KIND: Kind = Kind::USAGE;

    fn encode_body(&self, out: &mut BytesMut) {
        codec::append(out, self);
    }

    fn decode_body(body: &Bytes) -> Result<UsageRequest, DecodeError> {
        codec::exact("UsageRequest", body)
    }
}

impl Message for UsageReport {
    const KIND: Kind = Kind::USAGE_REPORT;

    fn encode_body(&self, out: &mut BytesMut) {
        codec::append(out, self);
    }

    fn decode_body(body: &Bytes) -> Result<UsageReport, DecodeError> {
        codec::exact("UsageReport", body)
    }
}
