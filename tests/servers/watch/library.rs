//! `kvstore::Client::watch`.

use kvstore::{ChangeKind, ErrorKind, Keys, Op, Revision, Watcher};

use super::*;

#[path = "../../../crates/kvstore/examples/reload.rs"]
#[expect(dead_code, reason = "its `main`")]
mod reload;

/// The next revision as `2: a=1 b=`, with the previous value in brackets.
async fn next(watcher: &mut Watcher) -> String {
    let events = within(watcher.next()).await.unwrap();
    events.changes.iter().fold(format!("{}:", events.revision), |text, change| {
        let (key, value) = (change.entry.key.escape_ascii(), change.entry.value.escape_ascii());
        let previous = change.previous.as_ref().map(|it| format!("({})", it.text().unwrap()));
        format!("{text} {key}={value}{}", previous.unwrap_or_default())
    })
}

#[tokio::test]
async fn each_watch_gets_what_it_has_asked_for() {
    let cluster = started(1);
    let kv = cluster.client_at("s1");
    kv.set("a/1", "old").await.unwrap();
    let all = || kv.watch(Keys::prefix("a/"));
    let mut watchers = [
        (all().with_previous().await, &["3: a/2=x a/1=y(old)", "5: a/1=(y) a/2=(x)"][..]),
        (all().initial().await, &["2: a/1=old", "3: a/2=x a/1=y"]),
        (all().since(Revision(2)).await, &["2: a/1=old", "3: a/2=x a/1=y"]),
        (all().since(Revision(4)).await, &["5: a/1= a/2="]),
        (all().only(ChangeKind::Delete).await, &["5: a/1= a/2="]),
        (kv.watch("a/2").initial().await, &["2:", "3: a/2=x", "5: a/2="]),
        (kv.watch(Keys::range("a/2"..)).await, &["3: a/2=x", "4: b=z"]),
    ];
    let _ = kv.txn().then(Op::set("a/2", "x")).then(Op::set("a/1", "y")).await.unwrap();
    kv.set("b", "z").await.unwrap();
    kv.delete_prefix("a/").await.unwrap();
    for (watcher, expected) in &mut watchers {
        for events in *expected {
            assert_eq!(next(watcher.as_mut().unwrap()).await, *events);
        }
    }
    assert_eq!(
        next(&mut kv.watch("a").since(Revision(1)).with_progress().await.unwrap()).await,
        "5:"
    );
    kv.compact(Revision(5)).await.unwrap();
    let mut watcher = all().since(Revision(5)).with_previous().await.unwrap();
    assert_eq!(next(&mut watcher).await, "5: a/1=(y) a/2=(x)", "the deletes of that revision stay");
    let error = all().since(Revision(4)).await.unwrap().next().await.unwrap_err();
    assert_eq!((error.kind(), error.oldest_revision()), (ErrorKind::Compacted, Some(Revision(5))));
}

#[tokio::test]
async fn a_revision_that_fills_several_frames_comes_whole() {
    let cluster = started(1);
    let kv = cluster.client_at("s1");
    let mut watcher = kv.watch(Keys::prefix("")).since(Revision(5)).with_previous().await.unwrap();
    for key in [1, 2, 3, 3] {
        kv.set(vec![key; 4096], vec![key; 1 << 20]).await.unwrap();
    }
    kv.delete_prefix("").await.unwrap();
    for keys in [&[3][..], &[1, 2, 3]] {
        let changes = within(watcher.next()).await.unwrap().changes;
        let previous = changes.into_iter().map(|change| change.previous.unwrap().value);
        assert!(previous.eq(keys.iter().map(|key| vec![*key; 1 << 20])));
    }
}

/// A watcher has seen nothing yet when its server fails, and a write comes before it has moved.
async fn survives(mut cluster: Cluster, fault: impl FnOnce(&mut Cluster, &str)) {
    let follower = cluster.follower();
    // It is given only this server.
    let address = cluster.server(&follower).address().to_string();
    let client = kvstore::Client::builder().endpoints([&*address]).timeout(LIMIT).build().unwrap();
    let mut watcher = client.watch("a").await.unwrap();
    let dropped = tokio::time::timeout(Duration::from_millis(50), watcher.next()).await;
    assert!(dropped.is_err());
    let kv = cluster.client_at(&cluster.leader());
    fault(&mut cluster, &follower);
    kv.set("a", "1").await.unwrap();
    assert_eq!(next(&mut watcher).await, "2: a=1");
}

#[tokio::test]
async fn a_watcher_leaves_a_server_that_dies() {
    survives(started(3), |cluster, id| cluster.server_mut(id).kill()).await;
}

#[tokio::test]
async fn a_watcher_leaves_a_server_that_is_frozen() {
    survives(started(3), |cluster, id| cluster.server(id).pause()).await;
}

#[tokio::test]
async fn a_watcher_leaves_a_server_that_is_cut_off() {
    let cluster = Cluster::behind_proxies(KVCTL, &settings(3));
    survives(cluster, |cluster, id| cluster.cut_off(&[id])).await;
}

#[tokio::test]
async fn a_watcher_leaves_a_server_that_is_removed() {
    survives(started(3), |cluster, id| {
        cluster.kvctl(&["member", "remove", id, "--yes", "--timeout", "30s"]).expect_code(0);
    })
    .await;
}

#[tokio::test]
async fn a_watcher_does_not_go_over_to_another_cluster() {
    let mut cluster = started(1);
    let mut watcher = cluster.client_at("s1").watch("a").await.unwrap();
    cluster.kill_all();
    cluster.server("s1").wipe();
    cluster.start_all();
    cluster.leader();
    let error = within(watcher.next()).await.unwrap_err();
    assert!(!error.is_retryable() && format!("{error:?}").contains("another cluster"), "{error:?}");
}

#[tokio::test]
async fn the_example_reloads_whole_transactions() {
    let cluster = started(1);
    let kv = cluster.client_at("s1");
    kv.set("config/a", "1").await.unwrap();
    let ((sender, mut loaded), follower) = (tokio::sync::mpsc::unbounded_channel(), kv.clone());
    tokio::spawn(async move {
        reload::follow(&follower, |config| sender.send(format!("{config:?}")).unwrap()).await
    });
    assert_eq!(within(loaded.recv()).await.unwrap(), r#"{"config/a": "1"}"#);
    let _ = kv.txn().then(Op::delete("config/a")).then(Op::set("config/b", "2")).await.unwrap();
    assert_eq!(within(loaded.recv()).await.unwrap(), r#"{"config/b": "2"}"#);
}
