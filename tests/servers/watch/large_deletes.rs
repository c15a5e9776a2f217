//! Deletes that are larger than the history.

use kvstore::{Client, ErrorKind, Keys, LeaseId, Op, Revision};

use super::*;

/// Enough for the delete to run on another thread, and for watchers to need several pages.
const KEYS: usize = 6400;

fn with_small_history(servers: u16, grace: &str) -> Cluster {
    let mut settings = settings(servers);
    settings.extra += &format!("[history]\nsize = \"64KiB\"\ngrace = \"{grace}\"\n");
    let mut cluster = Cluster::with(KVCTL, &settings);
    cluster.start_all();
    cluster.leader();
    cluster
}

async fn fill(kv: &Client, lease: Option<LeaseId>) {
    for first in (0..KEYS).step_by(64) {
        let sets = (first..first + 64).map(|number| {
            let set = Op::set(format!("b/{number:04}"), "value");
            lease.iter().fold(set, |set, lease| set.lease(*lease))
        });
        let _ = sets.fold(kv.txn(), |txn, set| txn.then(set)).await.unwrap();
    }
}

#[tokio::test]
async fn watchers_survive_a_large_delete_and_a_leader_change() {
    let mut cluster = with_small_history(3, "1h");
    let kv = cluster.client_at("s1");
    for is_revoke in [false, true] {
        let lease = kv.grant_lease(Duration::from_secs(3600)).await.unwrap();
        fill(&kv, is_revoke.then_some(lease)).await;
        let mut all = kv.watch(Keys::prefix("b/")).with_previous().await.unwrap();
        let mut one = kv.watch("b/4000").await.unwrap();
        let mut other = kv.watch("other").await.unwrap();
        if is_revoke {
            kv.revoke_lease(lease).await.unwrap();
            let leader = cluster.leader();
            cluster.server_mut(&leader).kill();
        } else {
            assert_eq!(kv.delete_prefix("b/").await.unwrap().keys, KEYS as u64);
        }
        // The leader considers a compaction before each of these.
        let written = kv.set("other", "1").await.unwrap();
        kv.set("other", "2").await.unwrap();
        assert_eq!(within(all.next()).await.unwrap().changes.len(), KEYS);
        assert_eq!(within(one.next()).await.unwrap().changes.len(), 1);
        assert_eq!(within(other.next()).await.unwrap().revision, written.revision);
    }
}

#[tokio::test]
async fn del_warns_if_the_delete_will_not_stay_in_the_history() {
    let cluster = with_small_history(1, "1h");
    let kv = cluster.client_at("s1");
    let lease = kv.grant_lease(Duration::from_secs(3600)).await.unwrap();
    let id = lease.to_string();
    let deletes =
        [["del", "--prefix", "b/"], ["txn", "--text", "del --prefix b/"], ["lease", "revoke", &id]];
    for delete in deletes {
        fill(&kv, Some(lease)).await;
        assert_eq!(cluster.kvctl(&["del", "--prefix", "b/001"]).stderr, "");
        let warning = cluster.kvctl(&delete).expect_code(0).stderr;
        assert!(warning.contains("is too large to stay in the history"), "{delete:?}: {warning}");
    }
}

#[tokio::test]
async fn a_large_delete_is_compacted_after_the_grace_period() {
    let cluster = with_small_history(1, "200ms");
    let kv = cluster.client_at("s1");
    fill(&kv, None).await;
    let before = Revision(kv.delete_prefix("b/").await.unwrap().revision.0 - 1);
    let error = within(async {
        loop {
            match kv.get("b/0000").at_revision(before).await {
                Ok(_) => tokio::time::sleep(Duration::from_millis(20)).await,
                Err(error) => break error,
            }
        }
    });
    assert_eq!(error.await.kind(), ErrorKind::Compacted);
}
