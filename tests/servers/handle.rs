//! The `Handle` through which front ends use a server: forwarding, reads and watches, with the
//! servers in this process.

use std::collections::BTreeSet;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kvstore::frontend::{Handle, Watcher};
use kvstore::service::{
    Admin, Caller, Effect, ErrorKind, Operation, Response, ResponseBody, Scope,
};
use kvstore::store::command::{self, Command};
use kvstore::store::nested::{Block, NestedTxn, Step};
use kvstore::store::txn::{OperationResult, ResultsPosition, Transaction, TxnOperation};
use kvstore::store::watch::{WatchFilter, WatchItem};
use kvstore::store::{
    Action, Applied, Condition, Content, Extension, FeatureLevel, Keys, Order, Outcome, PageBudget,
    Rejection, Reply, Revision, SessionId, SessionTag, SetLease, Ttl, View,
};
use kvstore::testing::Cluster;
use kvstore::wire::admin::MemberChange;
use kvstore::wire::lease::LeaseSubject;
use kvstore::wire::request::Consistency;
use model::InlineView;
use tokio::sync::watch;
use tokio::task::JoinSet;

const CALLER: Caller = Caller::Anonymous;
const TIMEOUT: Duration = Duration::from_secs(60);

/// Three servers, and the id and the handle of a follower.
async fn cluster(io_threads: u64) -> (Cluster, String, Handle) {
    let cluster = Cluster::start_with_io_threads(3, Some(io_threads)).unwrap();
    let leader = cluster.leader().unwrap();
    let follower = cluster.running().find(|id| *id != leader).unwrap().to_owned();
    let handle = cluster.handle(&follower).unwrap();
    // After a write the cluster has its feature level, and this server has applied it.
    handle.write(CALLER, set("ready", "yes"), TIMEOUT).await.unwrap();
    (cluster, follower, handle)
}

fn set(key: &str, value: &str) -> Bytes {
    let (key, value) = (key.as_bytes(), value.as_bytes());
    let operation = command::Operation::Set { key, value, condition: Condition::None };
    Command { session: None, operation }.to_bytes()
}

fn nested_put(value: Vec<u8>) -> Bytes {
    let put = Step::Put { key: "key".into(), value: Some(value.into()), lease: SetLease::None };
    let mut txn = NestedTxn::default();
    txn.root.otherwise = vec![txn.nest(Block { then: vec![put], ..Block::default() })];
    Extension::Txn(txn).to_bytes(None)
}

fn applied(response: &Response) -> Applied {
    let ResponseBody::Written(_, result) = response.body else { panic!("{response:?}") };
    Applied::from_result(result).unwrap()
}

async fn stale_view(handle: &Handle) -> Arc<View> {
    handle
        .read(CALLER, (Consistency::Stale, FeatureLevel::BASE), Scope::Root, TIMEOUT)
        .await
        .unwrap()
}

async fn watch(handle: &Handle, prefix: &'static str) -> Watcher {
    let keys = Keys::Prefix(prefix.into());
    let filter = WatchFilter { keys, puts: true, deletes: true, previous: false };
    Watcher::start(handle, CALLER, filter, None).await.unwrap()
}

/// Makes sure that `id` is a follower, and returns the leader.
async fn leader_other_than(cluster: &Cluster, id: &str) -> String {
    loop {
        let leader = cluster.leader().unwrap();
        if leader != id {
            return leader;
        }
        let transfer = Box::new(Admin::TransferLeadership(None));
        // The loop finds out whether it has worked.
        let _ = cluster.handle(id).unwrap().call(CALLER, Operation::Admin(transfer), TIMEOUT).await;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Every set raises the version of its key, so a write that is applied twice shows in the reply to
/// the next one. Each kill lets the writers do the next share of their writes, and comes in the
/// middle of it.
async fn writes_are_applied_once_while_leaders_are_killed(
    io_threads: u64,
    writes: u64,
    kills: u64,
) {
    const WRITERS: u64 = 50;
    let (mut cluster, follower, handle) = cluster(io_threads).await;
    let first = stale_view(&handle).await.revision();
    let (done, allowed) = (watch::Sender::new(0), watch::Sender::new(0));
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let (handle, done, mut allowed) = (handle.clone(), done.clone(), allowed.subscribe());
        writers.spawn(async move {
            let mut terms = BTreeSet::new();
            for version in 1..=writes / WRITERS {
                allowed.wait_for(|allowed| *allowed >= version * WRITERS).await.unwrap();
                let command = set(&format!("key/{writer}"), &version.to_string());
                let response = handle.write(CALLER, command, TIMEOUT).await.unwrap();
                let Applied::Reply(Reply { outcome: Outcome::Set(state), .. }) = applied(&response)
                else {
                    panic!("{response:?}")
                };
                assert_eq!(state.version, version, "writer {writer}");
                assert!(response.revision >= state.mod_revision, "this server has applied it");
                terms.insert(response.term);
                done.send_modify(|done| *done += 1);
            }
            terms
        });
    }
    let (share, mut progress) = (writes / kills, done.subscribe());
    for kill in 0..kills {
        let leader = leader_other_than(&cluster, &follower).await;
        allowed.send_replace((kill + 1) * share);
        let halfway = progress.wait_for(|done| *done >= kill * share + share / 2);
        tokio::time::timeout(2 * TIMEOUT, halfway).await.expect("a writer has failed").unwrap();
        // The writers go on meanwhile.
        let killed = tokio::task::spawn_blocking(move || {
            cluster.kill(&leader).unwrap();
            // The other two servers must elect a leader before the third returns.
            cluster.leader().unwrap();
            cluster.restart().unwrap();
            cluster
        });
        cluster = killed.await.unwrap();
    }
    let terms: BTreeSet<_> = writers.join_all().await.into_iter().flatten().collect();
    assert!(terms.len() as u64 >= kills, "the writes were spread over {terms:?}");
    let all = cluster.client().list("key/").await.unwrap();
    assert_eq!(all.revision, Revision(first.0 + writes), "no late copy was applied");
}

#[tokio::test]
async fn forwarded_writes_are_applied_once_while_leaders_are_killed() {
    let (writes, kills) = sweep::size((100_000, 10), (10_000, 4));
    writes_are_applied_once_while_leaders_are_killed(0, writes, kills).await;
}

#[tokio::test]
async fn forwarded_writes_are_applied_once_with_io_threads_too() {
    writes_are_applied_once_while_leaders_are_killed(2, 10_000, 4).await;
}

#[tokio::test]
async fn a_stale_read_on_the_same_follower_sees_a_forwarded_write() {
    let (_cluster, _, handle) = cluster(2).await;
    for number in 0..200 {
        let value = number.to_string();
        handle.write(CALLER, set("key", &value), TIMEOUT).await.unwrap();
        assert_eq!(stale_view(&handle).await.get(b"key").unwrap().value, value.as_bytes());
    }
}

#[tokio::test]
async fn a_compaction_right_after_a_forwarded_transaction_does_not_remove_its_results() {
    let (_cluster, _, handle) = cluster(0).await;
    let (key, order, content) = (Bytes::from("key"), Order::Ascending, Content::KeysAndValues);
    let then = vec![
        TxnOperation::Get { keys: Keys::Key(key.clone()), order, content, limit: None },
        TxnOperation::Set { key, value: "new".into(), lease: SetLease::None },
    ];
    let txn = Action::Txn(Transaction { then, ..Transaction::default() }).to_bytes(None);
    for _ in 0..20 {
        let before = handle.write(CALLER, set("key", "old"), TIMEOUT).await.unwrap().revision;
        let compact = Action::Compact(Revision(before.0 + 2)).to_bytes(None);
        // They are submitted in this order, and usually applied in one turn.
        let (txn, _, compacted) = tokio::join!(
            biased;
            handle.write(CALLER, txn.clone(), TIMEOUT),
            handle.write(CALLER, set("other", "1"), TIMEOUT),
            handle.write(CALLER, compact, TIMEOUT),
        );
        assert_eq!(applied(&compacted.unwrap()), Applied::Compacted(Revision(before.0 + 2)));
        let ResponseBody::Txn(_, txn) = txn.unwrap().body else { panic!("not a transaction") };
        let page = txn.page(ResultsPosition::default(), PageBudget::default()).unwrap().unwrap();
        let OperationResult::Keys { entries, .. } = &page.selected().results[0] else {
            panic!("{page:?}")
        };
        assert_eq!(entries[0].value, "old");
    }
}

#[tokio::test]
async fn keep_alives_are_forwarded_across_an_election() {
    let (mut cluster, follower, handle) = cluster(0).await;
    let ttl = Ttl(NonZeroU32::new(600).unwrap());
    let granted = handle.write(CALLER, Action::Grant(None, ttl).to_bytes(None), TIMEOUT).await;
    let Applied::Granted(id) = applied(&granted.unwrap()) else { panic!("no lease") };
    let keep_alive = async || {
        let operation = Operation::Lease(Box::new(LeaseSubject::KeepAlive(id)));
        match handle.call(CALLER, operation, TIMEOUT).await.unwrap().body {
            ResponseBody::Lease(page) => page.map(|page| page.leases[0].ttl),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(keep_alive().await, Ok(ttl));
    let leader = leader_other_than(&cluster, &follower).await;
    cluster.kill(&leader).unwrap();
    assert_eq!(keep_alive().await, Ok(ttl));
    handle.write(CALLER, Action::Revoke(id).to_bytes(None), TIMEOUT).await.unwrap();
    assert_eq!(keep_alive().await, Err(Rejection::NoSuchLease(id)));
}

#[tokio::test]
async fn a_write_that_never_had_a_leader_is_not_applied_whether_it_times_out_or_is_cancelled() {
    let (mut cluster, follower, handle) = cluster(0).await;
    let others: Vec<String> =
        cluster.running().filter(|id| *id != follower).map(str::to_owned).collect();
    others.iter().for_each(|id| cluster.kill(id).unwrap());
    let needs = (Consistency::Linearizable, FeatureLevel::BASE);
    let short = Duration::from_millis(200);
    let deadline = Instant::now() + TIMEOUT;
    while handle.read(CALLER, needs, Scope::Root, short).await.unwrap_err().kind
        != ErrorKind::NoLeader
    {
        assert!(Instant::now() < deadline, "the follower does not report the loss of its leader");
    }

    let error = handle.write(CALLER, set("timed out", "1"), short).await.unwrap_err();
    assert_eq!((error.kind, error.effect), (ErrorKind::NoLeader, Effect::NotApplied));
    let cancelled = handle.write(CALLER, set("cancelled", "1"), TIMEOUT);
    assert!(tokio::time::timeout(short, cancelled).await.is_err());

    cluster.restart().unwrap();
    handle.write(CALLER, set("later", "1"), TIMEOUT).await.unwrap();
    let view = stale_view(&handle).await;
    assert!(view.get(b"timed out").is_none() && view.get(b"cancelled").is_none());
}

#[tokio::test]
async fn invalid_commands_are_not_forwarded() {
    let (_cluster, _, handle) = cluster(0).await;
    let session = SessionId { start: 1, nonce: 1 };
    let tag = SessionTag { session, sequence: 1, lowest_unanswered: 1 };
    for (command, kind) in [
        (Bytes::new(), ErrorKind::Invalid),
        (set("", "1"), ErrorKind::Invalid),
        (set("key", &"v".repeat((1536 << 10) + 1)), ErrorKind::TooLarge),
        (nested_put(vec![0; (1536 << 10) + 1]), ErrorKind::TooLarge),
        (Action::MarkMinute(1).to_bytes(None), ErrorKind::Invalid),
        (Action::Compact(Revision(1)).to_bytes(Some(tag)), ErrorKind::Invalid),
    ] {
        let error = handle.write(CALLER, command, TIMEOUT).await.unwrap_err();
        assert_eq!((error.kind, error.effect), (kind, Effect::NotApplied), "{error}");
    }
}

#[tokio::test]
async fn many_large_writes_at_once_are_all_forwarded() {
    let (_cluster, _, handle) = cluster(0).await;
    let mut writes = JoinSet::new();
    for number in 0..40 {
        let (handle, command) = (handle.clone(), set(&format!("k{number}"), &"v".repeat(1 << 19)));
        writes.spawn(async move { handle.write(CALLER, command, TIMEOUT).await.map(drop) });
    }
    assert_eq!(writes.join_all().await, vec![Ok(()); 40]);
    assert_eq!(stale_view(&handle).await.record(b"k39").unwrap().state().version, 1);
}

#[tokio::test]
async fn the_handle_of_a_stopped_server_fails_at_once() {
    let (mut cluster, follower, handle) = cluster(2).await;
    let waiting = Operation::WaitForRevision(Revision(u64::MAX));
    let (waited, ()) = tokio::join!(biased; handle.call(CALLER, waiting, TIMEOUT), async {
        cluster.kill(&follower).unwrap();
    });
    assert_eq!(waited.unwrap_err().kind, ErrorKind::ShuttingDown);
    let error = handle.write(CALLER, set("key", "1"), TIMEOUT).await.unwrap_err();
    assert_eq!((error.kind, error.effect), (ErrorKind::ShuttingDown, Effect::NotApplied));
}

#[tokio::test]
async fn a_watcher_gets_its_own_events_in_order() {
    for io_threads in [0, 2] {
        let (_cluster, _, handle) = cluster(io_threads).await;
        let mut watcher = watch(&handle, "a/").await;
        let write = async {
            for number in 0..200 {
                let key = if number % 2 == 0 { "a/key" } else { "b/key" };
                handle.write(CALLER, set(key, &number.to_string()), TIMEOUT).await.unwrap();
            }
        };
        let read = async {
            let mut values = Vec::new();
            while values.len() < 100 {
                for item in watcher.next_page().await.unwrap().unwrap().items {
                    let WatchItem::Change(version, _) = item else { panic!("{item:?}") };
                    values.push(version.value);
                }
            }
            values
        };
        let expected: Vec<String> = (0..100).map(|half| (2 * half).to_string()).collect();
        assert_eq!(tokio::join!(write, read).1, expected);
    }
}

/// Reads pages until the watch fails, and returns how many were empty.
async fn empty_pages_until_failure(watcher: &mut Watcher) -> u32 {
    let mut pages = 0;
    while let Ok(page) = watcher.next_page().await {
        assert_eq!(page.unwrap().items, []);
        pages += 1;
        assert!(pages < 30, "the watch goes on");
    }
    pages
}

#[tokio::test]
async fn a_watcher_notices_that_its_server_has_lost_the_others() {
    let (mut cluster, follower, handle) = cluster(2).await;
    let mut watcher = watch(&handle, "a/").await;
    let others: Vec<String> =
        cluster.running().filter(|id| *id != follower).map(str::to_owned).collect();
    others.iter().for_each(|id| cluster.kill(id).unwrap());
    assert!(empty_pages_until_failure(&mut watcher).await <= 1);
}

#[tokio::test]
async fn a_watcher_notices_that_its_server_was_removed() {
    let (cluster, follower, handle) = cluster(0).await;
    let mut watcher = watch(&handle, "a/").await;
    let leader = cluster.handle(&leader_other_than(&cluster, &follower).await).unwrap();
    let remove = Admin::ChangeMembers(MemberChange::Remove { id: follower });
    leader.call(CALLER, Operation::Admin(Box::new(remove)), TIMEOUT).await.unwrap();
    empty_pages_until_failure(&mut watcher).await;
}
