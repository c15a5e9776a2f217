//! Service errors in the binary protocol.

use bytes::BytesMut;

use crate::service::{Effect, ErrorKind, ServiceError};
use crate::wire::DecodeError;
use crate::wire::frame::FrameError;
use crate::wire::response::{ErrorCode, ErrorReply, RequestOutcome};

/// Appends an error.
pub(super) fn encode_error(
    out: &mut BytesMut,
    id: u64,
    error: &ServiceError,
) -> Result<(), FrameError> {
    let code = match error.kind {
        ErrorKind::NotLeader => ErrorCode::NotLeader,
        ErrorKind::NoLeader => ErrorCode::NoLeader,
        ErrorKind::Overloaded => ErrorCode::Overloaded,
        ErrorKind::TooLarge => ErrorCode::TooLarge,
        ErrorKind::Invalid | ErrorKind::Member(_) | ErrorKind::Corrupt => ErrorCode::Invalid,
        ErrorKind::Auth(error) => ErrorCode::Auth(error),
        ErrorKind::Timeout => ErrorCode::Timeout,
        ErrorKind::ShuttingDown => ErrorCode::ShuttingDown,
        ErrorKind::NoSpace | ErrorKind::PrefixQuota => ErrorCode::NoSpace,
        ErrorKind::NotReady => ErrorCode::NotReady,
        ErrorKind::Unsupported => ErrorCode::UnknownKind,
        ErrorKind::Internal => ErrorCode::Internal,
        ErrorKind::Busy => ErrorCode::Busy,
        ErrorKind::NotAnnounced => ErrorCode::NotAnnounced,
    };
    let outcome = match error.effect {
        Effect::NotApplied => RequestOutcome::NothingHappened,
        Effect::Unknown => RequestOutcome::Unknown,
    };
    let (server, leader, text) = (error.server, error.leader.clone(), error.message.clone());
    ErrorReply { code, outcome, server, leader, text }.encode(out, id)
}

/// The error for a frame that is not a request.
pub(super) fn undecodable(error: &DecodeError) -> ServiceError {
    let kind = match error {
        DecodeError::UnknownKind { .. } => ErrorKind::Unsupported,
        DecodeError::TooLarge { .. } => ErrorKind::TooLarge,
        _ => ErrorKind::Invalid,
    };
    ServiceError::not_applied(kind, error.to_string())
}

/// The session has kept the reply to another command with the same sequence number and digest.
pub(super) fn mismatch() -> ServiceError {
    ServiceError::unknown(ErrorKind::Internal, "the store's reply does not match the command")
}
