//! The guards of `kvstore::Client`.

use kvstore::{Client, ClientBuilder, ErrorKind, Keys, LockGuard, Op};
use tokio::task::{JoinHandle, JoinSet};

use super::*;

const HOUR: Duration = Duration::from_secs(3600);

/// A candidate that waits in the queue of `e`, and its key.
async fn waiting(kv: &Client, value: &str) -> (JoinHandle<LockGuard>, bytes::Bytes) {
    let mut queue = kv.watch(Keys::prefix("e/")).await.unwrap();
    let call = kv.campaign("e", value).ttl(HOUR);
    let task = tokio::spawn(async { call.await.unwrap() });
    (task, within(queue.next()).await.unwrap().changes.remove(0).entry.key)
}

#[tokio::test]
async fn a_guard_renews_without_the_log_and_knows_when_it_no_longer_can() {
    let cluster = started(1);
    let (kv, ttl) = (cluster.client_at("s1"), Duration::from_secs(5));
    let lease = kv.lease(ttl).await.unwrap();
    kv.set("renewed", "").lease(lease.id()).await.unwrap();
    let mut watcher = kv.watch(Keys::prefix("")).only(kvstore::ChangeKind::Delete).await.unwrap();
    kv.set("later", "").ttl(ttl).await.unwrap();
    assert_eq!(within(watcher.next()).await.unwrap().changes[0].entry.key, "later");
    lease.check().unwrap();
    assert_eq!(output(&cluster, &format!("kvctl log -o jsonl | grep -c {}", lease.id())), "1");
    cluster.server("s1").pause();
    assert_eq!(within(lease.lost()).await.kind(), ErrorKind::LeaseLost);
    cluster.server("s1").resume();
    kv.keep_alive_once(lease.id()).await.expect("a stall lengthens a lease");
    assert_eq!(lease.remaining(), Duration::ZERO, "a lease that is lost stays so");
}

#[tokio::test]
async fn many_leases_and_many_keys_come_in_pages() {
    let cluster = started(1);
    let kv = cluster.client_at("s1");
    let grants = JoinSet::from_iter((0..1100).map(|_| kv.grant_lease(HOUR).into_future()));
    let id = grants.join_all().await.remove(0).unwrap();
    let keys = Vec::from_iter((1000..2100).map(|number| number.to_string()));
    JoinSet::from_iter(keys.iter().map(|key| kv.set(key, "").lease(id).into_future()))
        .join_all()
        .await;
    assert_eq!(kv.list_leases().await.unwrap().len(), 1100);
    assert_eq!(kv.lease_info(id).await.unwrap().keys, keys);
    let zero = kv.txn().then(Op::set("a", "").ttl(Duration::ZERO)).await;
    assert_eq!(zero.unwrap_err().kind(), ErrorKind::Usage);
}

#[tokio::test]
async fn candidates_lead_in_their_order_and_a_former_leader_cannot_write() {
    let cluster = started(1);
    let kv = cluster.client_at("s1");
    let mut observer = kv.observe("e").await.unwrap();
    let first = kv.campaign("e", "a").ttl(HOUR).await.unwrap();
    assert!(kv.lock("e").try_acquire().await.unwrap().is_none());
    let (leaves, second, third) =
        (waiting(&kv, "x").await.0, waiting(&kv, "b").await.0, waiting(&kv, "c").await.0);
    leaves.abort();
    within(async { while kv.count("e/").await.unwrap() > 3 {} }).await;
    first.proclaim("a2").await.unwrap();
    assert!(!second.is_finished(), "the key before its own has gone, not the leader's");
    kv.delete(&first.fence().key).await.unwrap();
    let second = within(second).await.unwrap();
    assert_eq!(within(first.lost()).await.kind(), ErrorKind::LeaseLost);
    assert_eq!(first.proclaim("a3").await.unwrap_err().kind(), ErrorKind::LeaseLost);
    drop(second);
    within(third).await.unwrap().release().await.unwrap();
    for expected in [None, Some("a"), Some("a2"), Some("b"), Some("c"), None] {
        let leader = within(observer.changed()).await.unwrap();
        assert_eq!(leader.as_ref().map(|it| it.text().unwrap()), expected);
    }
}

#[tokio::test]
async fn an_observer_takes_no_other_key_for_the_leader() {
    let cluster = started(1);
    let kv = cluster.client_at("s1");
    let leader = async || within(kv.observe("e").await.unwrap().changed()).await.unwrap();
    for set in [kv.set("e/config", "x"), kv.set("e/17", "x"), kv.set("e/cache", "x").ttl(HOUR)] {
        set.await.unwrap();
        assert_eq!(leader().await, None);
        kv.delete_prefix("e/").await.unwrap();
    }
    let nested = kv.campaign("e/nested", "x").ttl(HOUR).await.unwrap();
    let (candidate, _) = waiting(&kv, "a").await;
    assert_eq!(leader().await, None);
    nested.release().await.unwrap();
    let _guard = within(candidate).await.unwrap();
    kv.set("e/config", "x").await.unwrap();
    assert_eq!(leader().await.unwrap().value, "a");
}

#[tokio::test]
async fn a_waiter_whose_key_has_gone_joins_the_queue_again() {
    let cluster = started(1);
    let kv = cluster.client_at("s1");
    let holder = kv.lock("e").ttl(HOUR).await.unwrap();
    let (waiter, key) = waiting(&kv, "b").await;
    let deleted = kv.delete(key).await.unwrap();
    holder.release().await.unwrap();
    let lock = within(waiter).await.unwrap();
    assert!(lock.fence().token > deleted.revision);
    lock.client().set("a", "1").await.unwrap();
}

/// The test runs its own binary as the command of `kvctl lock`, because it must not change the
/// environment of a process with other threads.
#[tokio::test]
async fn a_client_from_the_environment_is_fenced_by_the_enclosing_locks() {
    let unfenced = || ClientBuilder::from_env().unwrap().no_fence().build().unwrap();
    match std::env::var("FENCE_TEST_ROLE").as_deref() {
        Ok("locked") => return write_under_two_locks(&unfenced()).await,
        Ok("stale") => return write_with_a_stale_fence(&unfenced()).await,
        Ok("invalid") => {
            let error = Client::from_env().unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Usage);
            assert!(error.to_string().contains("`oops` in KVCTL_FENCE"), "{error}");
            unfenced().set("done/invalid", "").await.unwrap();
            return;
        }
        Ok(_) => {
            Client::from_env().unwrap().set("done/empty", "").await.unwrap();
            return;
        }
        Err(_) => {}
    }
    let (cluster, binary) = (started(1), std::env::current_exe().unwrap());
    let test = format!("'{}' a_client_from_the_environment_is_fenced", binary.display());
    let locks = "kvctl lock outer --ttl 1h -- kvctl lock inner --ttl 1h --";
    output(&cluster, &format!("FENCE_TEST_ROLE=locked {locks} {test}"));
    output(&cluster, &format!("FENCE_TEST_ROLE=invalid KVCTL_FENCE='a:1 oops' {test}"));
    output(&cluster, &format!("FENCE_TEST_ROLE=empty KVCTL_FENCE= {test}"));
    assert_eq!(cluster.client_at("s1").count("done/").await.unwrap(), 3);

    // One fence holds and one is stale, as after the loss of an outer lock.
    let stale = output(&cluster, "kvctl lock outer -- printenv KVCTL_FENCE");
    let line = format!("KVCTL_FENCE=\"{stale} $KVCTL_FENCE\" exec \"$@\"");
    output(&cluster, &format!("FENCE_TEST_ROLE=stale kvctl lock x -- sh -c '{line}' sh {test}"));
    assert_eq!(cluster.client_at("s1").count("done/").await.unwrap(), 4);
}

async fn write_under_two_locks(unfenced: &Client) {
    let kv = Client::from_env().unwrap();
    for name in ["outer", "inner"] {
        assert_eq!(within(kv.lock(name).ttl(HOUR)).await.unwrap_err().kind(), ErrorKind::Usage);
        assert!(kv.lock(name).ttl(HOUR).try_acquire().await.unwrap().is_none());
        assert!(unfenced.count(format!("{name}/")).await.unwrap() > 0);
    }
    let third = kv.lock("third").ttl(HOUR).await.unwrap();
    third.client().set("done/locked", "").await.unwrap();
    third.release().await.unwrap();
}

async fn write_with_a_stale_fence(unfenced: &Client) {
    let kv = Client::from_env().unwrap();
    for error in [
        kv.set("a", "1").await.unwrap_err(),
        kv.delete("done/empty").await.unwrap_err(),
        kv.delete_prefix("done/").await.unwrap_err(),
        kv.txn().then(Op::set("a", "1")).await.unwrap_err(),
        kv.lock("y").ttl(HOUR).wait_for_cluster().await.unwrap_err(),
    ] {
        assert_eq!(error.kind(), ErrorKind::LeaseLost, "{error}");
    }
    assert_eq!(kv.get("a").await.unwrap(), None);
    unfenced.revoke_lease(kv.grant_lease(HOUR).await.unwrap()).await.unwrap();
    unfenced.set("done/stale", "").await.unwrap();
}
