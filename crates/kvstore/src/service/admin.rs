//! The results of operators' requests: snapshots, membership changes and leadership transfers.

use raft::node::{
    ChangeError, ChangeOutcome, Index, Node, NodeId, TransferEnded, TransferError, TransferOutcome,
};
use raft::replica::Replica;

use super::error::{ErrorKind, ServiceError};
use super::host::Host;
use super::refusal;
use super::response::ResponseBody;

pub(crate) fn parse_id(id: &str) -> Result<NodeId, ServiceError> {
    NodeId::new(id)
        .map_err(|error| ServiceError::not_applied(ErrorKind::Invalid, error.to_string()))
}

pub(super) fn snapshot(host: &impl Host) -> Result<ResponseBody, ServiceError> {
    match host.replica().and_then(Replica::image) {
        Some(image) if image.0.position.index.0 > 0 => Ok(ResponseBody::Snapshot(Box::new(image))),
        _ if host.store().is_none() => Err(refusal::state_missing(host)),
        _ => Err(refusal::not_ready(host, "this server has no state to save yet")),
    }
}

/// A change that only has to wait for something else is `Busy`, so that clients retry it.
pub(super) fn change_error_kind(error: &ChangeError) -> ErrorKind {
    match error {
        ChangeError::Pending | ChangeError::TermNotCommitted => ErrorKind::Busy,
        _ => ErrorKind::Invalid,
    }
}

pub(super) fn change_result(
    host: &impl Host,
    outcome: ChangeOutcome,
) -> Result<ResponseBody, ServiceError> {
    match outcome {
        ChangeOutcome::Finished | ChangeOutcome::Certain => {
            Ok(ResponseBody::MembersChanged(host.node().map_or(Index(0), Node::commit)))
        }
        ChangeOutcome::Unknown => {
            let message = "this server lost leadership before the change was committed; check the \
                           member list before you retry";
            Err(ServiceError::unknown(ErrorKind::NotLeader, message)
                .with_leader(host.leader_hint()))
        }
    }
}

pub(super) fn transfer_result(
    host: &impl Host,
    TransferEnded { to, outcome, timeout_now_sent }: TransferEnded,
) -> Result<ResponseBody, ServiceError> {
    let me = host.node().map(|node| node.me().id.to_string()).unwrap_or_default();
    let message = match outcome {
        TransferOutcome::HandedOver => return Ok(ResponseBody::LeadershipTransferred(to)),
        TransferOutcome::TimedOut => {
            format!("{to} did not take over within an election timeout; {me} remains the leader")
        }
        TransferOutcome::LeadershipLost => {
            format!("{me} lost leadership before it learned whether {to} took over")
        }
    };
    let error = match timeout_now_sent {
        true => {
            let message = format!("{message}, but {to} was told to take over and still may");
            ServiceError::unknown(ErrorKind::Timeout, message)
        }
        false => ServiceError::not_applied(ErrorKind::Timeout, message),
    };
    Err(error.with_leader(host.leader_hint()))
}

pub(super) fn not_transferred(error: TransferError) -> ServiceError {
    let kind = match error {
        TransferError::Pending { .. } => ErrorKind::Busy,
        _ => ErrorKind::Invalid,
    };
    ServiceError::not_applied(kind, error.to_string())
}
