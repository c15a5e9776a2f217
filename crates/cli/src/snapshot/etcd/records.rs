//! Decodes the protobuf messages in etcd's buckets.

pub(super) use kvstore::etcd_file::records::*;
use prost::Message;

use super::bolt::{Error, corrupt};

/// Decodes the record at this offset of the file.
pub(super) fn decode<M: Message + Default>(bytes: &[u8], offset: u64) -> Result<M, Error> {
    M::decode(bytes).or_else(|_| corrupt(offset, "invalid protobuf record"))
}
