//! Users, roles, and the authorization of commands.

use std::num::NonZeroU32;

use bytes::Bytes;
use proptest::prelude::*;

use crate::inline::InlineStore;
use crate::store::auth::AuthError::*;
use crate::store::auth::{
    AuthChange, Caller, Envelope, Need, PasswordHash, Permission, PermissionKind, Privilege,
    TOKENS_PER_USER_MAX, TokenDigest,
};
use crate::store::command::{self, Command, CommandLimits, Invalid};
use crate::store::nested::{Block, NestedTxn, Step};
use crate::store::txn::{Transaction, TxnOperation};
use crate::store::upload::{TxnPayload, UploadId};
use crate::store::{
    Action, Applied, Content, Extension, FeatureLevel, Keys, LeaseId, Order, Outcome, Refusal,
    SessionId, SessionTag, SetLease, Store, StoreLimits, Ttl,
};

/// A store with auth enabled. `ana` and `bob` each have a role of their own name.
fn store() -> Store {
    let mut store = Store::new(StoreLimits::default());
    store.apply(1, &Action::RaiseLevel(FeatureLevel::ETCD).to_bytes(None)).unwrap();
    for name in ["root", "ana", "bob"] {
        change(&mut store, AuthChange::AddUser(name.into(), Some(PasswordHash("hash".into()))));
        change(&mut store, AuthChange::AddRole(name.into()));
        change(&mut store, AuthChange::GrantRole(name.into(), name.into()));
    }
    change(&mut store, AuthChange::Enable);
    store
}

type Verdict = Result<Applied, crate::AuthError>;

/// The index of the entry that added `ana` with her password.
const ANAS_LOGIN: u64 = 5;

fn run(store: &mut Store, caller: Caller, command: &[u8]) -> Verdict {
    let entry = Envelope { caller, ..Envelope::default() }.wrap(command);
    Applied::from_result(store.execute(store.applied() + 1, &entry).unwrap())
}

fn forward(store: &mut Store, caller: Caller, command: &[u8]) -> Verdict {
    let entry = Envelope { caller, is_forwarded: true, reads: Vec::new() }.wrap(command);
    Applied::from_result(store.execute(store.applied() + 1, &entry).unwrap())
}

fn change(store: &mut Store, change: AuthChange) {
    let verdict = run(store, Caller::Server, &Extension::Auth(change).to_bytes(None));
    assert_eq!(verdict, Ok(Applied::Recorded));
}

fn grant(store: &mut Store, role: &str, keys: &Keys) {
    let permission = Permission::new(PermissionKind::ReadWrite, keys);
    change(store, AuthChange::GrantPermission(role.into(), permission));
}

fn revoke_role(store: &mut Store, name: &str) {
    change(store, AuthChange::RevokeRole(name.into(), name.into()));
}

fn user(name: &str) -> Caller {
    Caller::certificate(name)
}

fn tag(sequence: u64) -> Option<SessionTag> {
    Some(SessionTag { session: SessionId { start: 1, nonce: 7 }, sequence, lowest_unanswered: 1 })
}

fn set(session: Option<SessionTag>, key: &str) -> Bytes {
    Command { session, operation: super::set(key, "1") }.to_bytes()
}

fn txn(session: Option<SessionTag>, operation: TxnOperation) -> Bytes {
    Action::Txn(Transaction { then: vec![operation], ..Transaction::default() }).to_bytes(session)
}

fn reloaded(store: &Store) -> Store {
    let mut bytes = Vec::new();
    store.write_snapshot(&mut bytes).unwrap();
    assert!(bytes.len() as u64 <= store.records_bytes_max());
    Store::from_snapshot(&mut &bytes[..]).unwrap()
}

fn is_foreign(verdict: Verdict) -> bool {
    let outcome = verdict.ok().and_then(Applied::reply).map(|reply| reply.outcome);
    matches!(outcome, Some(Outcome::Refused(Refusal::SessionExpired { .. })))
}

#[test]
fn a_command_without_an_envelope_is_anonymous_and_no_client_can_send_an_envelope() {
    let mut store = store();
    assert_eq!(store.execute(store.applied() + 1, &set(None, "a")), Ok(Err(LoginRequired.into())));
    assert!(store.get(b"a").is_none());
    let forged = Envelope { caller: Caller::Server, ..Envelope::default() }.wrap(&set(None, "a"));
    assert_eq!(command::validate(&forged, &CommandLimits::default()), Err(Invalid::NotForClients));
}

#[test]
fn a_session_belongs_to_its_first_user_also_after_a_snapshot() {
    let mut store = store();
    ["ana", "bob"].iter().for_each(|role| grant(&mut store, role, &Keys::from("a")));
    let first = run(&mut store, user("ana"), &set(tag(1), "a"));
    let mut store = reloaded(&store);
    for sequence in [1, 2] {
        assert!(is_foreign(run(&mut store, user("bob"), &set(tag(sequence), "a"))));
    }
    assert_eq!(run(&mut store, Caller::Login(ANAS_LOGIN), &set(tag(1), "a")), first);
    assert_eq!(store.get(b"a").unwrap().state.version, 1);
}

#[test]
fn no_user_can_use_the_session_of_a_member() {
    let mut store = store();
    forward(&mut store, user("root"), &set(tag(1), "a")).unwrap();
    assert!(is_foreign(run(&mut store, user("root"), &set(tag(2), "a"))));
}

#[test]
fn a_retry_after_a_revocation_is_never_reported_as_not_applied() {
    let mut store = store();
    grant(&mut store, "ana", &Keys::from("a"));
    let delete = txn(tag(2), TxnOperation::Delete(Keys::from("a")));
    let first = run(&mut store, user("ana"), &set(tag(1), "a"));
    run(&mut store, user("ana"), &delete).unwrap();
    revoke_role(&mut store, "ana");
    assert_eq!(run(&mut store, user("ana"), &set(tag(1), "a")), first);
    assert_eq!(run(&mut store, user("ana"), &delete), Err(RetryDenied));
    assert_eq!(run(&mut store, Caller::INVALID, &set(tag(1), "a")), Err(RetryDenied));
}

#[test]
fn a_denied_write_stays_denied_when_an_earlier_attempt_arrives_after_a_grant() {
    let (mut store, denied) = (store(), Err(PermissionDenied(Privilege::Write)));
    assert_eq!(forward(&mut store, user("ana"), &set(tag(1), "a")), denied);
    grant(&mut store, "ana", &Keys::from("a"));
    assert_eq!(forward(&mut reloaded(&store), user("ana"), &set(tag(1), "a")), denied);
}

#[test]
fn a_forbidden_transaction_never_gets_the_cached_reply_of_an_allowed_one() {
    let get = |key: Bytes| {
        let (order, content) = (Order::Ascending, Content::KeysAndValues);
        TxnOperation::Get { keys: Keys::Key(key), order, content, limit: None }
    };
    let mut store = store();
    grant(&mut store, "ana", &Keys::from("a"));
    let (allowed, forbidden) = (txn(tag(1), get("a".into())), txn(tag(1), get("b".into())));
    run(&mut store, user("ana"), &allowed).unwrap();
    // This is not `SequenceReused`, so it holds for a command with a colliding digest too.
    assert_eq!(run(&mut store, user("ana"), &forbidden), Err(RetryDenied));
}

#[test]
fn a_lease_needs_permission_on_each_of_its_keys() {
    let (mut store, id) = (store(), LeaseId::new(9).unwrap());
    run(&mut store, user("ana"), &Action::Grant(Some(id), Ttl(NonZeroU32::MIN)).to_bytes(None))
        .unwrap();
    let attach = |key: &'static str| {
        let lease = SetLease::Existing(id);
        txn(None, TxnOperation::Set { key: key.into(), value: Bytes::new(), lease })
    };
    for key in ["a/1", "a/2", "a0", "c/1"] {
        run(&mut store, user("root"), &attach(key)).unwrap();
    }
    grant(&mut store, "ana", &Keys::Prefix("a/".into()));
    grant(&mut store, "ana", &Keys::Prefix("c/".into()));
    let denied = Err(PermissionDenied(Privilege::WriteLeaseKeys));
    assert_eq!(run(&mut store, user("ana"), &attach("a/3")), denied);
    assert_eq!(run(&mut store, user("ana"), &Action::Revoke(id).to_bytes(None)), denied);
    for need in [Need::RenewLease(id), Need::ListLeaseKeys(id), Need::ListLeases(None)] {
        assert!(store.authorize(&user("ana"), need).is_err(), "{need:?}");
    }
    grant(&mut store, "ana", &Keys::from("a0"));
    assert!(run(&mut store, user("ana"), &attach("a/3")).is_ok());
}

#[test]
fn tokens_end_with_the_password_the_user_a_backup_or_too_many_later_ones() {
    let token = |number: usize| TokenDigest((number as u128).to_le_bytes());
    let is_valid = |store: &Store, caller| store.authorize(&caller, Need::AnyUser).is_ok();
    let mut store = store();
    for number in 0..=TOKENS_PER_USER_MAX {
        change(&mut store, AuthChange::AddToken(ANAS_LOGIN, token(number)));
    }
    let store = reloaded(&store);
    assert_eq!([0, 1].map(|number| is_valid(&store, Caller::Token(token(number)))), [false, true]);
    assert!(!is_valid(&store.clone().into_backup(FeatureLevel::PURGE), Caller::Token(token(1))));
    let same_hash = Some(PasswordHash("hash".into()));
    for end in
        [AuthChange::SetPassword("ana".into(), same_hash), AuthChange::DeleteUser("ana".into())]
    {
        let mut store = store.clone();
        change(&mut store, end);
        assert!(!is_valid(&store, Caller::Token(token(1))));
        assert!(!is_valid(&store, Caller::Login(ANAS_LOGIN)));
        let late = Extension::Auth(AuthChange::AddToken(ANAS_LOGIN, token(0))).to_bytes(None);
        assert_eq!(run(&mut store, Caller::Server, &late), Err(WrongPassword));
    }
}

#[test]
fn not_even_root_can_make_a_token_or_lock_itself_out() {
    let mut store = store();
    for (change, error) in [
        (
            AuthChange::AddToken(ANAS_LOGIN, TokenDigest([0; 16])),
            PermissionDenied(Privilege::Server),
        ),
        (AuthChange::DeleteUser("root".into()), RootProtected),
        (AuthChange::DeleteRole("root".into()), RootProtected),
        (AuthChange::RevokeRole("root".into(), "root".into()), RootProtected),
    ] {
        assert_eq!(
            run(&mut store, user("root"), &Extension::Auth(change).to_bytes(None)),
            Err(error)
        );
    }
}

#[test]
fn a_backup_for_the_previous_release_has_its_level_and_all_users() {
    let mut store = store();
    forward(&mut store, user("root"), &set(tag(1), "a")).unwrap();
    let backup = reloaded(&store.clone().into_backup(FeatureLevel::PURGE));
    assert!(backup.get(b"a").is_some() && backup.level() <= FeatureLevel::PURGE);
    assert_eq!(backup.auth().users().count(), store.auth().users().count());
}

/// Keys of up to two bytes from a small alphabet, so that ranges often touch.
fn key() -> impl Strategy<Value = Bytes> {
    proptest::collection::vec(proptest::sample::select(&[0, 1, 0xff][..]), 1..3)
        .prop_map(Bytes::from)
}

fn keys() -> impl Strategy<Value = Keys> {
    let range = (key(), key()).prop_filter("is empty", |(from, to)| from < to);
    prop_oneof![
        key().prop_map(Keys::Key),
        key().prop_map(|key| Keys::Prefix(key.slice(1..))),
        key().prop_map(Keys::Prefix),
        key().prop_map(|from| Keys::Range(from, None)),
        range.prop_map(|(from, to)| Keys::Range(from, Some(to))),
    ]
}

proptest! {
    #[test]
    fn a_range_is_permitted_exactly_if_each_of_its_keys_is(
        granted in proptest::collection::vec((keys(), any::<bool>()), 0..7),
        requested in keys(),
    ) {
        let mut store = store();
        change(&mut store, AuthChange::GrantRole("ana".into(), "bob".into()));
        for (keys, is_own) in &granted {
            grant(&mut store, if *is_own { "ana" } else { "bob" }, keys);
        }
        // Every gap between two bounds starts at one of these keys.
        let bytes = [0, 1, 2, 0xff];
        let mut all: Vec<Vec<u8>> = vec![Vec::new()];
        for _ in 0..3 {
            let longer = |key: Vec<u8>| bytes.map(|byte| [&key[..], &[byte]].concat());
            all.extend(all.clone().into_iter().flat_map(longer));
        }
        let mut inside = all.iter().filter(|key| !key.is_empty() && requested.contains(key));
        let expected = inside.all(|key| granted.iter().any(|(keys, _)| keys.contains(key)));
        let allowed = store.authorize(&user("ana"), Need::Read(&[requested])).is_ok();
        prop_assert_eq!(allowed, expected);
    }
}

#[test]
fn a_large_transaction_needs_the_permissions_of_its_steps_and_previous_values() {
    let mut store = store();
    let raise = Action::RaiseLevel(FeatureLevel::LARGE).to_bytes(None);
    store.apply(store.applied() + 1, &raise).unwrap();
    grant(&mut store, "ana", &Keys::Key("a".into()));
    let mut transact = |key: &'static str, read: &'static str| {
        let put = Step::Put { key: key.into(), value: Some("1".into()), lease: SetLease::None };
        let txn = NestedTxn::new(Block { then: vec![put], ..Block::default() });
        let (parts, last) =
            TxnPayload { txn, reads: vec![read.into()] }.split(UploadId([1; 16]), 4);
        assert_eq!(
            forward(&mut store, Caller::Anonymous, &parts[0].to_bytes(None)),
            Err(LoginRequired)
        );
        for part in parts {
            assert_eq!(
                forward(&mut store, user("ana"), &part.to_bytes(None)),
                Ok(Applied::Recorded)
            );
        }
        forward(&mut store, user("ana"), &last.to_bytes(None))
    };
    assert_eq!(transact("b", "a"), Err(PermissionDenied(Privilege::Write)));
    assert_eq!(transact("a", "b"), Err(PermissionDenied(Privilege::Read)));
    assert!(matches!(transact("a", "a"), Ok(Applied::Txn(_))));
    assert_eq!(store.size().keys, 1);
}

#[test]
fn each_kind_of_transaction_reports_the_missing_privilege_that_its_release_did() {
    let (mut store, lease) = (store(), LeaseId::new(7).unwrap());
    let on_lease = |key: &'static str| (key.into(), "1".into(), SetLease::Existing(lease));
    let flat = |(key, value, lease)| TxnOperation::Set { key, value, lease };
    let nested = |(key, value, lease)| Step::Put { key, value: Some(value), lease };
    let ttl = Ttl(NonZeroU32::MAX);
    run(&mut store, Caller::Server, &Action::Grant(Some(lease), ttl).to_bytes(None)).unwrap();
    run(&mut store, Caller::Server, &txn(None, flat(on_lease("secret")))).unwrap();
    grant(&mut store, "ana", &Keys::Key("own".into()));
    let puts = || ["own", "other"].map(on_lease).into_iter();
    let first = Transaction { then: puts().map(flat).collect(), ..Transaction::default() };
    let second = NestedTxn::new(Block { then: puts().map(nested).collect(), ..Block::default() });
    let results = [Action::Txn(first).to_bytes(None), second.to_command()]
        .map(|command| run(&mut store, user("ana"), &command));
    assert_eq!(
        results,
        [Privilege::Write, Privilege::WriteLeaseKeys].map(PermissionDenied).map(Err)
    );
}
