//! The protobuf messages in etcd's buckets. They are the same in etcd 3.4 to 3.7. Text fields are
//! bytes here, because etcd 3.4 stores names that are not UTF-8.

#![allow(missing_docs, reason = "the fields have the names of etcd's")]

use prost::Message;

use crate::bolt::{Error, corrupt};

/// Decodes the record at this offset of the file.
pub fn decode<M: Message + Default>(bytes: &[u8], offset: u64) -> Result<M, Error> {
    M::decode(bytes).or_else(|_| corrupt(offset, "invalid protobuf record"))
}

/// One version of a key. A tombstone has only the key.
#[derive(Message)]
pub struct KeyValue {
    #[prost(bytes = "vec", tag = "1")]
    pub key: Vec<u8>,
    #[prost(uint64, tag = "2")]
    pub create_revision: u64,
    #[prost(uint64, tag = "3")]
    pub mod_revision: u64,
    #[prost(uint64, tag = "4")]
    pub version: u64,
    #[prost(bytes = "vec", tag = "5")]
    pub value: Vec<u8>,
    /// etcd's API converts a negative ID in the same way.
    #[prost(uint64, tag = "6")]
    pub lease: u64,
}

/// A lease. Its remaining TTL is not read, because a restored lease gets its full TTL.
#[derive(Message)]
pub struct Lease {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(int64, tag = "2")]
    pub ttl: i64,
}

/// A user, with the names of its roles.
#[derive(Message)]
pub struct User {
    #[prost(bytes = "vec", tag = "1")]
    pub name: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pub password_hash: Vec<u8>,
    #[prost(bytes = "vec", repeated, tag = "3")]
    pub roles: Vec<Vec<u8>>,
    /// Users from before etcd 3.4 have no options.
    #[prost(message, optional, tag = "4")]
    pub options: Option<UserOptions>,
}

/// How a user may log in.
#[derive(Message)]
pub struct UserOptions {
    #[prost(bool, tag = "1")]
    pub no_password: bool,
}

/// A role.
#[derive(Message)]
pub struct Role {
    #[prost(bytes = "vec", tag = "1")]
    pub name: Vec<u8>,
    #[prost(message, repeated, tag = "2")]
    pub permissions: Vec<Permission>,
}

/// Access to a key or a range.
#[derive(Message)]
pub struct Permission {
    /// 0 is read, 1 is write, and 2 is both.
    #[prost(int32, tag = "1")]
    pub kind: i32,
    #[prost(bytes = "vec", tag = "2")]
    pub key: Vec<u8>,
    #[prost(bytes = "vec", tag = "3")]
    pub range_end: Vec<u8>,
}

/// The quota of a prefix. It is kvctl's own record, and its key is its position, from 0.
#[derive(Message)]
pub struct Quota {
    #[prost(bytes = "vec", tag = "1")]
    pub prefix: Vec<u8>,
    #[prost(uint64, optional, tag = "2")]
    pub bytes_max: Option<u64>,
    #[prost(uint64, optional, tag = "3")]
    pub keys_max: Option<u64>,
    #[prost(bool, tag = "4")]
    pub only_warns: bool,
    #[prost(uint64, tag = "5")]
    pub bytes_when_set: u64,
}

impl Quota {
    /// etcd and etcdutl keep a bucket that they do not know, and never interpret it.
    pub const BUCKET: &str = "kvctlQuotas";
}

/// The key of an entry in the bucket `alarm`.
#[derive(Message)]
pub struct Alarm {
    #[prost(uint64, tag = "1")]
    pub member: u64,
    #[prost(int32, tag = "2")]
    pub kind: i32,
}

impl Alarm {
    /// The kind of the alarm that etcd raises if its members have different data.
    pub const CORRUPT: i32 = 2;
}
