//! An application written against `kvstore::Client` of release 2da1591, with its test cluster.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use kvstore::blocking::Wait;
use kvstore::testing::Cluster;
use kvstore::{
    AtRevision, Change, ChangeKind, Client, ClientBuilder, Compare, Cursor, Deleted, Error,
    ErrorKind, Events, Fence, KeyValue, Keys, LeaseGuard, LeaseId, LeaseInfo, Lock, LockGuard, Op,
    OpResult, Page, Relation, RequestId, Revision, TxnResponse, WaitStatus, Watcher, Written,
};

const PATIENCE: Duration = Duration::from_secs(30);
const HOUR: Duration = Duration::from_secs(3600);

type Outcome = Result<(), Box<dyn std::error::Error + Send + Sync>>;

fn kind<T>(result: Result<T, Error>) -> Option<ErrorKind> {
    result.err().map(|error| error.kind())
}

fn keys(page: Page) -> Vec<Bytes> {
    page.into_iter().map(|entry| entry.key).collect()
}

#[tokio::test]
async fn conditional_writes_and_retries() -> Outcome {
    let cluster = Cluster::start(1)?;
    let kv: Client = cluster.client();
    let Written { revision, create_revision, version, lease, .. } =
        kv.set("a", String::from("1")).if_absent().timeout(PATIENCE).await?;
    assert_eq!((revision, create_revision, version, lease), (Revision(2), revision, 1, None));

    let error: Error = kv.set(b"a", vec![b'2']).if_absent().await.expect_err("the key exists");
    assert_eq!(
        (error.kind(), error.kind().name()),
        (ErrorKind::ConditionFailed, "condition_failed")
    );
    assert_eq!((error.http_status(), error.found_revision()), (412, Some(revision)));
    assert!(error.nothing_happened() && !error.is_retryable() && error.request_id().is_none());

    kv.set(Bytes::from("a"), "2").if_revision(revision).await?;
    let id: RequestId = kv.request_id().await?;
    let first = kv.set("a", "3").if_value("2").request_id(id).await?;
    let retry = kv.set("a", "3").if_value("2").request_id(id.to_string().parse()?).await?;
    assert_eq!((retry.revision, retry.version), (first.revision, 3));
    assert!(kv.unknown_writes().is_empty());

    let found: KeyValue = kv.get("a").stale().timeout(PATIENCE).await?.ok_or("no key")?;
    assert_eq!((found.text()?, found.mod_revision), ("3", first.revision));
    assert_eq!(kind(kv.delete("a").if_value("2").await), Some(ErrorKind::ConditionFailed));
    let Deleted { keys, revision, .. } = kv.delete("a").if_revision(first.revision).await?;
    let AtRevision { found, revision: read_at, .. } = kv.get("a").with_revision().await?;
    assert_eq!((keys, found, read_at), (1, None, revision));
    Ok(())
}

#[tokio::test]
async fn lists_pages_and_counts() -> Outcome {
    let cluster = Cluster::start(1)?;
    let kv = cluster.client();
    for key in ["k/1", "k/2", "k/3", "other"] {
        kv.set(key, "v").await?;
    }
    let page: Page = kv.list("k/").limit(2).keys_only().await?;
    assert!(page.has_more && page.entries.iter().all(|entry| entry.value.is_empty()));
    assert_eq!(page.last_key(), Some(&Bytes::from("k/2")));
    let cursor: Cursor = page.cursor.ok_or("no cursor")?.to_string().parse()?;

    // A cursor reads at the revision of its first page.
    kv.set("k/4", "v").await?;
    assert_eq!(keys(kv.list("k/").resume(&cursor.trusted()).await?), ["k/3"]);
    assert_eq!(keys(kv.list("k/").after("k/2").await?), ["k/3", "k/4"]);
    assert_eq!(keys(kv.list_range("k/1".."k/3").descending().await?), ["k/2", "k/1"]);
    assert_eq!(kv.list_range(..).count().await?, 5);
    assert_eq!(kv.count("k/").at_revision(page.revision).await?, 3);

    let mut stream = kv.list("k/").stream().await?;
    assert_eq!(stream.next().await?.ok_or("no key")?.key, "k/1");
    assert_eq!(stream.collect().await?.entries.len(), 3);
    assert_eq!(kv.delete_prefix("k/").await?.keys, 4);
    Ok(())
}

#[tokio::test]
async fn transactions_take_either_branch() -> Outcome {
    let cluster = Cluster::start(1)?;
    let kv = cluster.client();
    let created = kv.set("app/lock", "free").await?.revision;
    let take = || {
        kv.txn()
            .when(Compare::value("app/lock", Relation::Equal, "free"))
            .when(Compare::version("app/lock", Relation::Greater, 0))
            .when(Compare::create_revision("app/lock", Relation::Equal, created))
            .when(Compare::mod_revision(Keys::prefix("app/"), Relation::Less, Revision(99)))
            .when(Compare::lease("app/lock", Relation::Equal, None))
            .when(Compare::exists("app/lock"))
            .when(Compare::absent(Keys::range("b".."c")))
            .then(Op::set("app/lock", "taken").ttl(HOUR))
            .then(Op::delete("missing"))
            .then(Op::get(Keys::prefix("app/")).descending().limit(1))
            .then(Op::get(Keys::prefix("app/")).count())
            .otherwise(Op::get("app/lock"))
    };
    let taken: TxnResponse = take().await?;
    let [OpResult::Set(set), OpResult::Delete(deleted), OpResult::List(page), OpResult::Count(1)] =
        taken.results()?
    else {
        panic!("{taken:?}");
    };
    assert!(taken.succeeded && set.revision == taken.revision && set.lease.is_some());
    assert_eq!((deleted.keys, page.entries[0].text()?), (0, "taken"));

    let refused = take().await?;
    assert!(!refused.succeeded);
    assert!(matches!(&refused.into_results()?[..], [OpResult::Get(Some(it))] if it.version == 2));
    Ok(())
}

#[tokio::test]
async fn history_until_it_is_compacted() -> Outcome {
    let cluster = Cluster::start(1)?;
    let kv = cluster.client();
    let first = kv.set("a", "1").await?.revision;
    let second = kv.set("a", "2").await?.revision;
    kv.delete("a").await?;
    let changes: Vec<Change> = kv.history("a").await?;
    let kinds: Vec<ChangeKind> = changes.iter().map(|change| change.kind).collect();
    assert_eq!(kinds, [ChangeKind::Put, ChangeKind::Put, ChangeKind::Delete]);
    let _time: Option<SystemTime> = changes[0].time;
    let mut stream = kv.history(Keys::prefix("a")).since(second).limit(1).stream().await?;
    assert_eq!(stream.next().await?.ok_or("no change")?.entry.value, "2");
    assert!(stream.next().await?.is_none());
    assert_eq!(kv.get("a").at_revision(first).await?.ok_or("no key")?.value, "1");

    assert_eq!(kv.compact(second).await?, second);
    let error = kv.get("a").at_revision(first).await.expect_err("it is compacted");
    assert_eq!((error.kind(), error.oldest_revision()), (ErrorKind::Compacted, Some(second)));
    Ok(())
}

#[tokio::test]
async fn a_watch_continues_after_the_leader_is_killed() -> Outcome {
    let mut cluster = Cluster::start(3)?;
    let kv = cluster.client();
    let start = kv.set("flags/a", "1").await?.revision;
    let mut watcher: Watcher = kv.watch(Keys::prefix("flags/")).initial().with_previous().await?;
    let Events { revision, changes, .. } = watcher.next().await?;
    assert_eq!((revision, changes.len()), (start, 1));

    let killed: String = cluster.kill_leader()?;
    assert!(cluster.running().all(|id| id != killed));
    let written = kv.set("flags/a", "2").await?.revision;
    // Watchers are moved into tasks of their own.
    let task = tokio::spawn(async move { (watcher.next().await, watcher.revision()) });
    let (events, seen) = task.await?;
    let Change { entry, previous, .. } = events?.changes.remove(0);
    assert_eq!((entry.text()?, previous.ok_or("no previous value")?.text()?), ("2", "1"));
    assert_eq!(seen, written);

    cluster.restart()?;
    let deleted = kv.delete("flags/a").await?.revision;
    let mut deletes = kv.watch("flags/a").after(start).only(ChangeKind::Delete).await?;
    assert_eq!(deletes.next().await?.revision, deleted);
    Ok(())
}

#[tokio::test]
async fn keys_end_with_their_lease() -> Outcome {
    let cluster = Cluster::start(1)?;
    let kv = cluster.client();
    let guard: LeaseGuard = kv.lease(HOUR).await?;
    guard.check()?;
    assert!(guard.remaining() <= HOUR);
    kv.set("services/1", "up").lease(guard.id()).await?;
    assert_eq!(kv.set("services/1", "busy").keep_lease().await?.lease, Some(guard.id()));
    let id: LeaseId = guard.detach().to_string().parse()?;
    let LeaseInfo { ttl, keys, .. } = kv.lease_info(id).await?;
    assert_eq!((ttl, keys), (HOUR, vec![Bytes::from("services/1")]));
    kv.keep_alive(id).await?.revoke().await?;
    assert_eq!(kv.get("services/1").await?, None);
    assert_eq!(kind(kv.set("services/1", "up").lease(id).await), Some(ErrorKind::LeaseLost));

    let id = kv.grant_lease(HOUR).timeout(PATIENCE).await?;
    assert_eq!(kv.keep_alive_once(id).await?.id, id);
    assert_eq!(kv.list_leases().await?.len(), 1);
    assert_eq!(kv.revoke_lease(id).await?.keys, 0);

    let mut expiry = kv.watch("brief").only(ChangeKind::Delete).await?;
    kv.set("brief", "1").ttl(Duration::from_secs(1)).await?;
    assert_eq!(expiry.next().await?.changes[0].entry.key, "brief");
    Ok(())
}

#[tokio::test]
async fn locks_fence_and_elections_are_observed() -> Outcome {
    let cluster = Cluster::start(1)?;
    let kv = cluster.client();
    let held: LockGuard = kv.lock("jobs").ttl(4 * Lock::DEFAULT_TTL).wait_for_cluster().await?;
    held.check()?;
    held.client().set("result", "1").await?;
    assert!(kv.lock("jobs").try_acquire().await?.is_none());
    let fence: Fence = held.fence().to_string().parse()?;

    let (sender, mut waiting) = tokio::sync::mpsc::unbounded_channel();
    let contender = kv.lock("jobs").ttl(HOUR).on_wait(move |status| {
        if let WaitStatus::Behind(ahead) = status {
            let _ = sender.send(ahead[0].key.clone());
        }
    });
    let contender = tokio::spawn(contender.into_future());
    assert_eq!(waiting.recv().await, Some(fence.key.clone()));
    held.release().await?;
    let next = contender.await??;
    assert!(next.fence().token > fence.token);
    assert_eq!(kind(kv.fenced(fence).set("result", "2").await), Some(ErrorKind::LeaseLost));
    kv.revoke_lease(next.lease().id()).await?;
    assert_eq!(next.lost().await.kind(), ErrorKind::LeaseLost);

    let leader = kv.campaign("mailer", "one").ttl(HOUR).await?;
    let mut observer = kv.observe("mailer").await?;
    assert_eq!(observer.changed().await?.ok_or("no leader")?.value, "one");
    leader.proclaim("two").await?;
    assert_eq!(observer.changed().await?.ok_or("no leader")?.value, "two");
    leader.release().await?;
    assert_eq!(observer.changed().await?, None);
    Ok(())
}

#[test]
fn blocking_calls_need_no_runtime() -> Outcome {
    let mut cluster = Cluster::start(1)?;
    let builder: ClientBuilder = Client::builder().endpoints([cluster.endpoints()]);
    let kv = builder.clone().timeout(PATIENCE).build()?;
    kv.set("a", "1").wait()?;
    let other = Client::connect(cluster.endpoints())?;
    assert_eq!(other.get("a").timeout(PATIENCE).wait()?.ok_or("no key")?.value, "1");
    assert!(kv.txn().then(Op::delete("a")).wait()?.succeeded);

    cluster.kill("s1")?;
    let error = builder
        .fail_fast()
        .no_redirect()
        .build()?
        .set("a", "2")
        .wait()
        .expect_err("no server runs");
    assert_eq!((error.kind(), error.is_retryable()), (ErrorKind::Unreachable, true));
    Ok(())
}
