//! The messages of etcd's v3 API, generated from `proto/`.

#![allow(unreachable_pub, unused_qualifications, dead_code, clippy::all)]

use std::sync::LazyLock;

use prost::Name;
use prost_reflect::{DescriptorPool, MessageDescriptor};
use tonic::Status;

include!(concat!(env!("OUT_DIR"), "/packages.rs"));

/// Returns the names and types of the fields of `M`.
pub(crate) fn descriptor<M: Name>() -> Result<MessageDescriptor, Status> {
    static POOL: LazyLock<Option<DescriptorPool>> = LazyLock::new(|| {
        let encoded = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));
        DescriptorPool::decode(encoded.as_slice()).ok()
    });
    let found = POOL.as_ref().and_then(|pool| pool.get_message_by_name(&M::full_name()));
    found.ok_or_else(|| Status::internal(format!("no descriptor for {}", M::NAME)))
}
