//! The member list in the format of `GET /members` on etcd's peer port.

use kvstore::service::Caller;
use serde::Serialize;
use tonic::Status;

use super::cluster::{local_report, members};
use crate::rpc::Call;

/// Unlike in the gateway's JSON, the ID is a number.
#[derive(Serialize)]
struct Member {
    id: u64,
    #[serde(rename = "peerURLs")]
    peer_urls: Vec<String>,
    #[serde(rename = "isLearner", skip_serializing_if = "std::ops::Not::not")]
    is_learner: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    name: String,
    #[serde(rename = "clientURLs", skip_serializing_if = "Vec::is_empty")]
    client_urls: Vec<String>,
}

/// The members that this server knows. As in etcd, this needs neither a leader nor a login.
pub(crate) async fn member_list(call: Call) -> Result<String, Status> {
    let report = local_report(&call.with_caller(Caller::Server)).await?;
    let members = members(&report).into_iter().map(|member| Member {
        id: member.id,
        peer_urls: member.peer_ur_ls,
        is_learner: member.is_learner,
        name: member.name,
        client_urls: member.client_ur_ls,
    });
    let json = serde_json::to_string(&members.collect::<Vec<_>>());
    Ok(json.map_err(|error| Status::internal(error.to_string()))? + "\n")
}
