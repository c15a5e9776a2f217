//! Logins, users and roles: messages, commands and snapshot records.

use bytes::{Bytes, BytesMut};
use proptest::prelude::*;

use super::{Golden, every};
use crate::inline::InlineStore;
use crate::store::auth::PermissionKind::{Read, ReadWrite, Write};
use crate::store::auth::{
    AuthChange, AuthError, AuthLimit, Caller, Envelope, PasswordHash, Permission, PermissionKind,
    Privilege, TokenDigest,
};
use crate::store::{
    Action, Extension, FeatureLevel, Keys, SessionId, SessionTag, Store, StoreLimits, codec,
};
use crate::wire::auth::{AuthCall, AuthFailure, AuthRequest, AuthResponse, Login, Secret};
use crate::wire::frame::{self, FRAME_BYTES_MAX, Message};
use crate::wire::response::RequestOutcome;

fn permission(kind: PermissionKind) -> Permission {
    Permission::new(kind, &Keys::Prefix("a".into()))
}

/// The first six build a state with every kind of record, and the next five fail in it.
fn changes() -> Vec<(&'static str, AuthChange)> {
    use AuthChange as C;
    let (root, hash) = (|| "root".to_string(), || PasswordHash("hash".into()));
    every!(AuthChange {
        "add-user" C::AddUser(..) => C::AddUser(root(), Some(hash())),
        "add-role" C::AddRole(_) => C::AddRole(root()),
        "grant-role" C::GrantRole(..) => C::GrantRole(root(), root()),
        "grant" C::GrantPermission(..) => C::GrantPermission(root(), permission(Read)),
        "enable" C::Enable => C::Enable,
        "add-token" C::AddToken(..) => C::AddToken(2, TokenDigest([7; 16])),
        "delete-user" C::DeleteUser(_) => C::DeleteUser(root()),
        "delete-role" C::DeleteRole(_) => C::DeleteRole(root()),
        "revoke-role" C::RevokeRole(..) => C::RevokeRole(root(), "r".into()),
        "revoke" C::RevokePermission(..) => C::RevokePermission(root(), "a".into(), "c".into()),
        "set-password" C::SetPassword(..) => C::SetPassword("u".into(), None),
        "reset-root" C::ResetRoot(_) => C::ResetRoot(hash()),
        "disable" C::Disable => C::Disable,
        "add-private-token" C::AddPrivateToken(..) => C::AddPrivateToken(2, TokenDigest([8; 16])),
        "remove-private-token" C::RemovePrivateToken(_) =>
            C::RemovePrivateToken(TokenDigest([8; 16])),
    })
}

fn requests() -> Vec<(&'static str, AuthRequest)> {
    use AuthRequest as R;
    let (user, role, secret) = (|| "u".to_string(), || "r".to_string(), || Secret("p".into()));
    every!(AuthRequest {
        "status" R::Status => R::Status,
        "list-users" R::ListUsers => R::ListUsers,
        "get-user" R::GetUser(_) => R::GetUser(user()),
        "list-roles" R::ListRoles => R::ListRoles,
        "get-role" R::GetRole(_) => R::GetRole(role()),
        "enable" R::Enable => R::Enable,
        "disable" R::Disable => R::Disable,
        "add-user" R::AddUser(..) => R::AddUser(user(), Some(secret())),
        "delete-user" R::DeleteUser(_) => R::DeleteUser(user()),
        "set-password" R::SetPassword(..) => R::SetPassword(user(), secret()),
        "grant-role" R::GrantRole(..) => R::GrantRole(user(), role()),
        "revoke-role" R::RevokeRole(..) => R::RevokeRole(user(), role()),
        "add-role" R::AddRole(_) => R::AddRole(role()),
        "delete-role" R::DeleteRole(_) => R::DeleteRole(role()),
        "grant" R::GrantPermission(..) => R::GrantPermission(role(), permission(Write)),
        "revoke" R::RevokePermission(..) => R::RevokePermission(role(), "a".into(), "b".into()),
    })
}

fn responses() -> Vec<(&'static str, AuthResponse)> {
    use AuthResponse as R;
    every!(AuthResponse {
        "done" R::Done => R::Done,
        "not-enabled" R::NotEnabled => R::NotEnabled,
        "status" R::Status { .. } => R::Status { is_enabled: true, revision: 3 },
        "names" R::Names(_) => R::Names(vec!["u".into()]),
        "user" R::User { .. } => R::User { roles: vec!["r".into()], has_password: true },
        "permissions" R::Permissions(_) => R::Permissions(vec![permission(ReadWrite)]),
        "password-ignored" R::PasswordIgnored => R::PasswordIgnored,
    })
}

/// Every error that decodes from two or three small bytes, in the order of its encoding.
fn errors() -> String {
    let encodings = (0..32).flat_map(|a| (0..8).flat_map(move |b| [vec![a, b], vec![a, b, 1]]));
    let all = (0..32).map(|variant| vec![variant]).chain(encodings);
    let errors = all.filter_map(|bytes| codec::exact::<AuthError>("an error", &bytes).ok());
    errors.map(|error| format!("{error:?} ")).collect()
}

fn add_message<M: Message + PartialEq + std::fmt::Debug>(golden: &mut Golden, name: &str, it: &M) {
    let mut bytes = BytesMut::new();
    frame::encode(&mut bytes, 9, it, FRAME_BYTES_MAX).unwrap();
    golden.add_frame(format!("auth/{name}"), &bytes, it, |frame| M::decode_body(&frame.body));
}

/// The entry of a change that a member has forwarded.
fn entry(sequence: u64, change: AuthChange) -> Bytes {
    let tag =
        SessionTag { session: SessionId { start: 1, nonce: 5 }, sequence, lowest_unanswered: 6 };
    let envelope = Envelope { caller: Caller::Server, is_forwarded: true, reads: vec!["k".into()] };
    envelope.wrap(&Extension::Auth(change).to_bytes(Some(tag)))
}

fn new_store(level: FeatureLevel) -> Store {
    let mut store = Store::new(StoreLimits::default());
    store.apply(1, &Action::RaiseLevel(level).to_bytes(None)).unwrap();
    store
}

fn written(store: Store) -> Vec<u8> {
    let mut state = Vec::new();
    store.write_snapshot(&mut state).unwrap();
    state
}

pub(super) fn add(golden: &mut Golden) {
    let login = Login { timeout_ms: 5000, user: "u".into(), password: Secret("p".into()) };
    add_message(golden, "login", &login);
    for (name, request) in requests() {
        add_message(golden, &format!("request/{name}"), &AuthCall { timeout_ms: 5000, request });
    }
    for (name, response) in responses() {
        add_message(golden, &format!("response/{name}"), &response);
    }
    let outcome = RequestOutcome::NothingHappened;
    for (name, error) in [
        ("denied", AuthError::PermissionDenied(Privilege::Root)),
        ("limit", AuthError::LimitReached(AuthLimit::Roles(300))),
    ] {
        add_message(golden, &format!("failure/{name}"), &AuthFailure { error, outcome });
    }
    golden.add("auth/errors-in-order", errors().as_bytes());
    let callers = every!(Caller {
        "anonymous" Caller::Anonymous => Caller::Anonymous,
        "certificate" Caller::Certificate(_) => Caller::certificate("u"),
        "token" Caller::Token(_) => Caller::Token(TokenDigest([7; 16])),
        "login" Caller::Login(_) => Caller::Login(300),
        "server" Caller::Server => Caller::Server,
    });
    for (name, caller) in callers {
        golden
            .add(format!("auth/envelope/{name}"), &Envelope { caller, ..<_>::default() }.wrap(&[]));
    }
    let mut store = new_store(FeatureLevel::ETCD);
    for ((name, change), sequence) in changes().into_iter().zip(6..) {
        let command = entry(sequence, change);
        golden.add(format!("auth/command/{name}"), &command);
        if name == "reset-root" {
            golden.add("auth/snapshot", &written(store.clone()));
        }
        // Some of the changes are refused.
        let _ = store.execute(store.applied() + 1, &command).unwrap();
    }
    let mut store = new_store(FeatureLevel::FENCES);
    let private = changes().into_iter().filter(|(name, _)| *name == "add-private-token");
    for ((_, change), sequence) in changes().into_iter().take(6).chain(private).zip(6..) {
        store.execute(store.applied() + 1, &entry(sequence, change)).unwrap().unwrap();
    }
    golden.add("level-6/snapshot-with-a-private-token", &written(store));
}

proptest! {
    #[test]
    fn corrupted_changes_are_rejected_or_leave_a_store_that_survives_a_snapshot(
        picked in proptest::collection::vec(
            (proptest::sample::select(changes()), any::<Option<(prop::sample::Index, u8)>>()),
            0..24,
        ),
    ) {
        let mut store = new_store(FeatureLevel::SUPPORTED);
        for (((_, change), edit), sequence) in picked.into_iter().zip(6..) {
            let mut command = entry(sequence, change).to_vec();
            edit.iter().for_each(|(at, byte)| *at.get_mut(&mut command) = byte % 16);
            // An entry that cannot be decoded changes nothing.
            let _ = store.execute(store.applied() + 1, &command.into());
        }
        let loaded = Store::from_snapshot(&mut &written(store.clone())[..]).unwrap();
        prop_assert_eq!(loaded.hash(), store.hash());
    }

    #[test]
    fn arbitrary_requests_are_rejected_or_round_trip(
        body in proptest::collection::vec(0..20_u8, 0..12),
    ) {
        let _ = Login::decode_body(&body.clone().into());
        if let Ok(call) = AuthCall::decode_body(&body.into()) {
            let mut again = BytesMut::new();
            call.encode_body(&mut again);
            prop_assert_eq!(AuthCall::decode_body(&again.freeze()), Ok(call));
        }
    }
}
