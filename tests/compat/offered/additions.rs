//! An application that uses what release 3e2dbf6c added: auth, TLS, timeouts for locks, the
//! standalone log, and Raft's packets and reservations.

use std::fs;
use std::time::Duration;

use kvstore::blocking::{Wait, block_on};
use kvstore::testing::Cluster;
use kvstore::{
    Auth, AuthError, AuthStatus, Client, ClientBuilder, ErrorKind, Keys, Lost, Permission,
    PermissionKind, UserInfo,
};
use raft::node::{
    Configuration, Envelope, Incarnation, Member, Message, NodeId, Reservation, ReservedRole, Term,
    Voter,
};
use raft::wire::{Packet, WireError};
use verify::pki::{self, Ca};
use wal::{Committer, Entries, EntriesError, Options, Reader, WriteError};

const PATIENCE: Duration = Duration::from_secs(30);
const HOUR: Duration = Duration::from_secs(3600);

type Outcome = Result<(), Box<dyn std::error::Error + Send + Sync>>;

fn builder(cluster: &Cluster) -> ClientBuilder {
    Client::builder().endpoints([&*cluster.endpoints()]).timeout(PATIENCE).no_fence()
}

#[tokio::test]
async fn users_and_roles_restrict_access() -> Outcome {
    let cluster = Cluster::start(1)?;
    let auth: Auth = builder(&cluster).build()?.auth();
    auth.add_user("root", "toor").await?;
    auth.grant_role("root", "root").await?;
    auth.add_role("reader").await?;
    auth.grant_permission("reader", PermissionKind::Read, Keys::prefix("app/")).await?;
    auth.add_user("ana", "old").await?;
    auth.set_password("ana", "secret").await?;
    auth.grant_role("ana", "reader").await?;
    auth.add_user_without_password("service").await?;
    assert_eq!(auth.users().await?, ["ana", "root", "service"]);
    assert!(auth.roles().await?.contains(&"reader".to_owned()));
    let UserInfo { roles, has_password, .. } = auth.user("ana").await?;
    assert_eq!((roles, has_password), (vec!["reader".to_owned()], true));
    let permission = Permission::new(PermissionKind::Read, &Keys::prefix("app/"));
    assert_eq!(
        (permission.kind(), permission.keys()),
        (PermissionKind::Read, Keys::prefix("app/"))
    );
    assert_eq!(auth.permissions("reader").await?, [permission]);
    auth.enable().await?;

    let error = builder(&cluster).build()?.get("app/a").await.expect_err("a login is required");
    assert_eq!(error.kind(), ErrorKind::Unauthenticated);
    assert_eq!(error.auth_error(), Some(AuthError::LoginRequired));
    let ana = builder(&cluster).login("ana", "secret").build()?;
    assert_eq!(ana.list("app/").await?.iter().count(), 0);
    let error = ana.set("app/a", "1").await.expect_err("the role only reads");
    assert_eq!(error.kind(), ErrorKind::PermissionDenied);

    let auth = builder(&cluster).login("root", "toor").build()?.auth();
    let AuthStatus { is_enabled, revision, .. } = auth.status().await?;
    assert!(is_enabled && revision > 0);
    auth.revoke_permission("reader", Keys::prefix("app/")).await?;
    auth.revoke_role("ana", "reader").await?;
    auth.delete_role("reader").await?;
    auth.delete_user("ana").await?;
    Ok(auth.disable().await?)
}

#[test]
fn a_client_takes_certificates_from_files_or_memory() -> Outcome {
    let (directory, ca) = (tempfile::tempdir()?, Ca::new("test"));
    let pair = ca.issue(pki::client("ana"));
    let write = |name: &str, text: &str| {
        let path = directory.path().join(name);
        fs::write(&path, text).map(|()| path)
    };
    let builder = || Client::builder().endpoints(["127.0.0.1:10000"]);
    builder()
        .ca_file(write("ca.crt", &ca.root)?)
        .crl_file(write("ca.crl", &ca.crl())?)
        .identity_files(write("ana.crt", &pair.cert)?, write("ana.key", &pair.key)?)
        .build()?;
    builder().ca_pem(ca.root).identity_pem(pair.cert, pair.key).build()?;
    Ok(())
}

#[test]
fn a_blocking_program_waits_for_a_lock_and_for_its_loss() -> Outcome {
    let cluster = Cluster::start(1)?;
    let kv = builder(&cluster).build()?;
    let held = kv.lock("jobs").ttl(HOUR).wait()?;
    let brief = Duration::from_millis(10);
    // On a slow machine the time can end before the cluster has responded.
    assert!(!matches!(block_on(kv.lock("jobs").acquire_timeout(brief))?, Ok(Some(_))));
    let lost: Lost<'_> = held.lost();
    assert!(lost.wait_timeout(brief).is_none());
    kv.revoke_lease(held.lease().id()).wait()?;
    assert_eq!(held.lost().wait().kind(), ErrorKind::LeaseLost);
    Ok(())
}

#[tokio::test]
async fn a_log_is_used_without_raft() -> Outcome {
    let (directory, options) = (tempfile::tempdir()?, || Options::with_segment_bytes(1 << 20));
    let log = Committer::open(directory.path(), options())?;
    assert!(log.recovery().is_none());
    let first: Result<u64, WriteError> = log.append_durable("a");
    assert_eq!((first?, log.append_durable_async("b").await?), (1, 2));
    let reader: Reader = log.reader();
    let all: Result<Vec<_>, EntriesError> = reader.entries().collect();
    assert_eq!(all?.len(), 2);
    let mut entries: Entries = reader.entries_from(2);
    assert_eq!(entries.wait_next()?.payload(), "b");
    assert!(entries.wait_next_timeout(Duration::ZERO)?.is_none() && entries.next_index() == 3);
    log.drop_prefix_durable(1)?;
    assert_eq!((reader.first_index(), reader.last_index()), (2, 2));
    Ok(log.stop()?.close()?)
}

#[test]
fn raft_messages_are_encoded_and_places_are_reserved() -> Outcome {
    let from = Member { id: NodeId::new("s1")?, incarnation: Incarnation(7) };
    let to = Member { id: NodeId::new("s2")?, incarnation: Incarnation(9) };
    let packet = Packet::Raft(Envelope { from, to, term: Term(3), message: Message::VoteGranted });
    let bytes: Result<Vec<u8>, WireError> = packet.encode();
    let bytes = raft::Bytes::from(bytes?);
    assert_eq!(Packet::decode(&bytes)?, packet);
    assert_eq!(Packet::read_from(&mut &bytes[..])?, Some(packet));

    let alone = Configuration::new(vec![Voter { member: from, address: "a:1".into() }])?;
    let members = alone.awaiting(vec![Reservation::new(5, "b:1", false, ReservedRole::Voter)])?;
    assert_eq!(members.reservation_at("b:1"), members.reservations().first());
    assert_eq!((members.voters_required(), members.claimed_id(from)), (Some(2), None));
    assert!(members.claim_by(to, "b:1").is_some());
    Ok(())
}
