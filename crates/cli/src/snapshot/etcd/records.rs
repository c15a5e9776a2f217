//! The protobuf messages in etcd's buckets. They are the same in etcd 3.4 to 3.7. Text fields are
//! bytes here, because etcd 3.4 stores names that are not UTF-8.

use prost::Message;

use super::bolt::{Error, corrupt};

/// Decodes the record at this offset of the file.
pub(super) fn decode<M: Message + Default>(bytes: &[u8], offset: u64) -> Result<M, Error> {
    M::decode(bytes).or_else(|_| corrupt(offset, "invalid protobuf record"))
}

/// One version of a key. A tombstone has only the key.
#[derive(Message)]
pub(super) struct KeyValue {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) key: Vec<u8>,
    #[prost(uint64, tag = "2")]
    pub(super) create_revision: u64,
    #[prost(uint64, tag = "3")]
    pub(super) mod_revision: u64,
    #[prost(uint64, tag = "4")]
    pub(super) version: u64,
    #[prost(bytes = "vec", tag = "5")]
    pub(super) value: Vec<u8>,
    /// etcd's API converts a negative ID in the same way.
    #[prost(uint64, tag = "6")]
    pub(super) lease: u64,
}

/// A lease. Its remaining TTL is not read, because a restored lease gets its full TTL.
#[derive(Message)]
pub(super) struct Lease {
    #[prost(uint64, tag = "1")]
    pub(super) id: u64,
    #[prost(int64, tag = "2")]
    pub(super) ttl: i64,
}

#[derive(Message)]
pub(super) struct User {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) name: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pub(super) password_hash: Vec<u8>,
    #[prost(bytes = "vec", repeated, tag = "3")]
    pub(super) roles: Vec<Vec<u8>>,
    /// Users from before etcd 3.4 have no options.
    #[prost(message, optional, tag = "4")]
    pub(super) options: Option<UserOptions>,
}

#[derive(Message)]
pub(super) struct UserOptions {
    #[prost(bool, tag = "1")]
    pub(super) no_password: bool,
}

#[derive(Message)]
pub(super) struct Role {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) name: Vec<u8>,
    #[prost(message, repeated, tag = "2")]
    pub(super) permissions: Vec<Permission>,
}

#[derive(Message)]
pub(super) struct Permission {
    /// 0 is read, 1 is write, and 2 is both.
    #[prost(int32, tag = "1")]
    pub(super) kind: i32,
    #[prost(bytes = "vec", tag = "2")]
    pub(super) key: Vec<u8>,
    #[prost(bytes = "vec", tag = "3")]
    pub(super) range_end: Vec<u8>,
}

/// The key of an entry in the bucket `alarm`.
#[derive(Message)]
pub(super) struct Alarm {
    #[prost(uint64, tag = "1")]
    pub(super) member: u64,
    #[prost(int32, tag = "2")]
    pub(super) kind: i32,
}

impl Alarm {
    /// The kind of the alarm that etcd raises if its members have different data.
    pub(super) const CORRUPT: i32 = 2;
}
