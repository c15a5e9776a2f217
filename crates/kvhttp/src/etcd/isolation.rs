//! Lists the calls that an isolated server leaves to the other members. It serves all others.
//!
//! The Go client retries every unary call that has not started, and reopens its streams of watches
//! and keep-alives. It does not retry RangeStream or Observe, so a call with one request and a
//! stream of responses is never refused.

use bytes::Bytes;
use prost::Message;

use super::DeepTxn;
use super::kv::request::is_serializable;
use crate::pb::etcdserverpb::{MemberListRequest, RangeRequest};
use crate::rpc::{Routes, WhenIsolated};

/// A later line overrides an earlier one.
pub(super) fn set_policies(routes: &mut Routes) {
    let range = |it: Bytes| RangeRequest::decode(it).is_ok_and(|it| it.serializable);
    let txn = |it: Bytes| DeepTxn::decode(it).is_ok_and(|it| is_serializable(&it.0));
    let member_list = |it: Bytes| MemberListRequest::decode(it).is_ok_and(|it| !it.linearizable);
    for (prefix, policy) in [
        ("/etcdserverpb.KV/", WhenIsolated::Refuse),
        ("/etcdserverpb.KV/Range", WhenIsolated::RefuseRead(range)),
        ("/etcdserverpb.KV/Txn", WhenIsolated::RefuseUnless(txn)),
        ("/etcdserverpb.Watch/", WhenIsolated::EndWatch),
        ("/etcdserverpb.Lease/", WhenIsolated::Refuse),
        ("/etcdserverpb.Lease/LeaseKeepAlive", WhenIsolated::EndKeepAlive),
        ("/etcdserverpb.Lease/LeaseLeases", WhenIsolated::Serve),
        ("/etcdserverpb.Cluster/", WhenIsolated::Refuse),
        ("/etcdserverpb.Cluster/MemberList", WhenIsolated::RefuseRead(member_list)),
        ("/etcdserverpb.Auth/", WhenIsolated::Refuse),
        ("/etcdserverpb.Auth/Authenticate", WhenIsolated::RefuseLogin),
        ("/v3lockpb.Lock/", WhenIsolated::Refuse),
        ("/v3electionpb.Election/", WhenIsolated::Refuse),
    ] {
        routes.set_when_isolated(prefix, policy);
    }
}
