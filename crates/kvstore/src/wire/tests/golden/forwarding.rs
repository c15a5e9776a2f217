//! The messages of protocol version 5, with which servers forward requests.

use bytes::{Bytes, BytesMut};
use proptest::prelude::*;
use raft::node::{Boot, Incarnation};

use super::{Golden, every, units};
use crate::forward;
use crate::inline::InlineStore;
use crate::service::{
    Attempt, Caller, Effect, ErrorKind, ForwardMessage, ForwardedOperation, MemberError,
    NumberedChange, Reservation, ReservedRole, ServiceError,
};
use crate::store::{
    Action, Extension, FeatureLevel, MemberAttributes, MemberKey, Store, StoreLimits, UrlList,
    codec,
};
use crate::wire::lease::{LeasePage, LeaseSubject};
use crate::wire::peer::Recipient;
use crate::wire::{Frame, frame};

const TO: Recipient = Recipient { incarnation: Incarnation(9), boot: Boot(3) };
const ATTEMPT: Attempt = Attempt { request: 300, number: 2 };

fn request(operation: ForwardedOperation) -> ForwardMessage {
    let caller = Caller::Anonymous;
    ForwardMessage::Request { attempt: ATTEMPT, caller, timeout_ms: 5000, operation }
}

fn urls() -> UrlList {
    UrlList::new(vec!["http://a:1".into(), "http://b:2".into()]).unwrap()
}

pub(super) fn set_client_urls() -> Extension {
    Extension::SetClientUrls(MemberKey { id: "s1".into(), incarnation: 9 }, urls())
}

fn attributes() -> MemberAttributes {
    MemberAttributes::new("s1", "node.example", true, urls()).unwrap()
}

pub(super) fn set_attributes() -> Extension {
    Extension::SetAttributes(MemberKey { id: "s1".into(), incarnation: 9 }, attributes())
}

fn snapshot_after(command: &Extension) -> Vec<u8> {
    let mut store = Store::new(StoreLimits::default());
    store.apply(1, &Action::RaiseLevel(FeatureLevel::ETCD).to_bytes(None)).unwrap();
    store.apply(2, &command.to_bytes(None)).unwrap();
    let mut state = Vec::new();
    store.write_snapshot(&mut state).unwrap();
    state
}

fn messages() -> Vec<(&'static str, ForwardMessage)> {
    use {ForwardMessage as M, ForwardedOperation as O};
    every!(ForwardMessage {
        "write" M::Request { operation: O::Write(_), .. } => request(O::Write("command".into())),
        "write-and-read" M::Request { operation: O::WriteAndRead(..), .. } => {
            request(O::WriteAndRead("command".into(), vec!["a".into()]))
        },
        "lease" M::Request { operation: O::Lease(_), .. } => {
            request(O::Lease(LeaseSubject::List(None)))
        },
        "reserve" M::Request { operation: O::Members(NumberedChange::Reserve(_)), .. } => {
            let reservation = Reservation::new(7, "a:1", true, ReservedRole::Learner);
            request(O::Members(NumberedChange::Reserve(reservation)))
        },
        "remove" M::Request { operation: O::Members(NumberedChange::Remove(_)), .. } => {
            request(O::Members(NumberedChange::Remove(7)))
        },
        "promote" M::Request { operation: O::Members(NumberedChange::Promote(_)), .. } => {
            request(O::Members(NumberedChange::Promote(7)))
        },
        "update" M::Request { operation: O::Members(NumberedChange::Update(..)), .. } => {
            request(O::Members(NumberedChange::Update(7, urls())))
        },
        "reserve-with-urls" M::Request {
            operation: O::Members(NumberedChange::ReserveWithUrls(..)), ..
        } => {
            let reservation = Reservation::new(7, "a:1", true, ReservedRole::Voter);
            request(O::Members(NumberedChange::ReserveWithUrls(reservation, urls())))
        },
        "members-changed" M::MembersChanged(..) => M::MembersChanged(ATTEMPT, 9),
        "failed" M::Failed(..) => M::Failed(ATTEMPT, ServiceError::unknown(ErrorKind::Busy, "why")),
        "lease-result" M::Lease(..) => M::Lease(ATTEMPT, Ok(LeasePage::default())),
        "watching" M::Watching => M::Watching,
        "client-urls" M::ClientUrls(_) => M::ClientUrls(urls()),
        "no-space" M::NoSpace(_) => M::NoSpace(true),
        "attributes" M::Attributes(_) => M::Attributes(attributes()),
    })
}

fn encoded(message: &ForwardMessage) -> BytesMut {
    let mut bytes = BytesMut::new();
    forward::encode(&mut bytes, TO, message).unwrap();
    bytes
}

fn postcard(value: &impl serde::Serialize) -> BytesMut {
    let mut bytes = BytesMut::new();
    codec::append(&mut bytes, value);
    bytes
}

pub(super) fn add(golden: &mut Golden) {
    for (name, message) in messages() {
        let read = |frame: &Frame| forward::decode(frame, Bytes::copy_from_slice);
        golden.add_frame(format!("forward/{name}"), &encoded(&message), &(TO, message), read);
    }
    golden.add("level-3/snapshot-with-client-urls", &snapshot_after(&set_client_urls()));
    golden.add("level-3/snapshot-with-attributes", &snapshot_after(&set_attributes()));
    use ErrorKind::*;
    let kinds = every!(ErrorKind {
        "not-leader" NotLeader => NotLeader, "no-leader" NoLeader => NoLeader,
        "overloaded" Overloaded => Overloaded, "too-large" TooLarge => TooLarge,
        "invalid" Invalid => Invalid, "timeout" Timeout => Timeout,
        "shutting-down" ShuttingDown => ShuttingDown, "no-space" NoSpace => NoSpace,
        "not-ready" NotReady => NotReady, "unsupported" Unsupported => Unsupported,
        "internal" Internal => Internal, "busy" Busy => Busy,
        "not-announced" NotAnnounced => NotAnnounced,
        "auth" Auth(_) => Auth(crate::store::auth::AuthError::InvalidLogin),
        "member" Member(_) => Member(MemberError::QuorumAtRisk),
        "corrupt" Corrupt => Corrupt,
        "prefix-quota" PrefixQuota => PrefixQuota,
    });
    for (name, kind) in kinds {
        golden.add(format!("forward/error/{name}"), &postcard(&kind));
    }
    let errors = units!(MemberError {
        "not-found" NotFound, "address-in-use" AddressInUse, "not-learner" NotLearner,
        "learner-not-ready" LearnerNotReady, "last-voter" LastVoter, "quorum-at-risk" QuorumAtRisk,
    });
    for (name, error) in errors {
        golden.add(format!("forward/error/member/{name}"), &postcard(&error));
    }
    for (name, effect) in units!(Effect { "not-applied" NotApplied, "unknown" Unknown, }) {
        golden.add(format!("forward/effect/{name}"), &postcard(&effect));
    }
}

proptest! {
    #[test]
    fn a_corrupted_message_is_rejected_or_decodes_to_one_that_round_trips(
        message in proptest::sample::select(messages()),
        edits in proptest::collection::vec(any::<(prop::sample::Index, u8)>(), 0..4),
        tail in proptest::collection::vec(any::<u8>(), 0..40),
        cut in 0..8_usize,
    ) {
        let mut body = encoded(&message.1)[frame::HEADER_BYTES..].to_vec();
        edits.iter().for_each(|(at, byte)| *at.get_mut(&mut body) = *byte);
        body.truncate(body.len().saturating_sub(cut));
        body.extend(tail);
        let frame = Frame { kind: forward::FORWARD, request_id: 0, body: body.into() };
        if let Ok((_, message)) = forward::decode(&frame, Bytes::copy_from_slice) {
            let again = frame::decode(&mut encoded(&message), frame::FRAME_BYTES_MAX);
            let again = forward::decode(&again.unwrap().unwrap(), Bytes::copy_from_slice);
            prop_assert_eq!(again, Ok((TO, message)));
        }
    }
}
