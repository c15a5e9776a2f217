//! The request for a transaction that only reads.

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use super::frame::{Kind, Message};
use super::request::{Consistency, Route};
use crate::store::codec::{self, DecodeError};
use crate::store::txn::Transaction;

/// Evaluates a transaction without a log entry. The response is that to the same transaction in a
/// write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadTxn {
    /// How much longer the client waits, in milliseconds.
    pub timeout_ms: u32,
    /// How fresh the state must be.
    pub consistency: Consistency,
    /// Which servers may respond.
    pub route: Route,
    /// The transaction. Neither branch may set or delete a key.
    pub txn: Box<Transaction>,
}

impl Message for ReadTxn {
    const KIND: Kind = Kind::READ_TXN;

    fn encode_body(&self, out: &mut BytesMut) {
        codec::append(out, self);
    }

    fn decode_body(body: &Bytes) -> Result<ReadTxn, DecodeError> {
        codec::exact("ReadTxn", body)
    }
}
