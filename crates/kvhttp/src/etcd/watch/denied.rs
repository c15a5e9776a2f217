//! The watch stream of a client that is not a user. Like etcd, it refuses each watch and gives the
//! reason, because clients report that reason to the caller of the watch.

use std::time::Duration;

use futures_util::{Stream, StreamExt, TryStreamExt, future, stream};
use tokio::time::sleep;
use tonic::Status;

use super::request::COMPACTED;
use super::response::{NO_WATCH, denial_reason};
use crate::pb::etcdserverpb::watch_request::RequestUnion;
use crate::pb::etcdserverpb::{ResponseHeader, WatchRequest, WatchResponse};
use crate::rpc::Requests;

/// The stream ends after this time, so that a client without a login cannot hold a connection.
const LIFETIME: Duration = Duration::from_secs(5);

/// The responses have an empty header, and reveal nothing about the cluster.
pub(super) fn refuse_all(
    requests: Requests<WatchRequest>,
    denial: Status,
) -> impl Stream<Item = Result<WatchResponse, Status>> {
    let reason = denial_reason(&denial);
    let refusals = requests.try_filter_map(move |request| {
        future::ok(match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => Some(WatchResponse {
                header: Some(ResponseHeader::default()),
                watch_id: NO_WATCH,
                created: true,
                canceled: true,
                cancel_reason: match create.start_revision {
                    ..0 => COMPACTED.to_owned(),
                    _ => reason.clone(),
                },
                ..WatchResponse::default()
            }),
            _ => None,
        })
    });
    refusals.take_until(sleep(LIFETIME)).chain(stream::iter([Err(denial)]))
}
