//! The client library as programs use it, against servers in this process.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use kvstore::blocking::{Wait, block_on};
use kvstore::config::Config;
use kvstore::server::{self, Event, Launch};
use kvstore::testing::Cluster;
use kvstore::{Client, Cursor, Error, ErrorKind, Fence, Op, RequestId, Revision};
use tokio::runtime::{Builder, Runtime};
use verify::cluster::{Listener, eventually};

const LIMIT: Duration = Duration::from_secs(30);
const HOUR: Duration = Duration::from_secs(3600);

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

fn kind<T: std::fmt::Debug>(result: Result<T, Error>) -> ErrorKind {
    result.expect_err("an error").kind()
}

#[tokio::test]
async fn calls_read_and_write_what_they_say() {
    let cluster = Cluster::start(1).unwrap();
    let kv = cluster.client();
    assert_eq!(kv.get("flags/dark").await.unwrap(), None);

    let written = kv.set("flags/dark", "on").await.unwrap();
    let flag = kv.get("flags/dark").await.unwrap().unwrap();
    assert_eq!((flag.text(), flag.mod_revision, flag.version), (Ok("on"), written.revision, 1));
    kv.set("flags/dark", "off").if_revision(flag.mod_revision).await.unwrap();
    let late = kv.set("flags/dark", "on").if_revision(flag.mod_revision).await.unwrap_err();
    assert_eq!(late.kind(), ErrorKind::ConditionFailed);
    assert!(late.nothing_happened() && !late.is_retryable());
    assert!(late.found_revision() > Some(flag.mod_revision));
    assert_eq!(kind(kv.set("flags/dark", "on").if_absent().await), ErrorKind::ConditionFailed);
    assert_eq!(kind(kv.delete("flags/dark").if_value("on").await), ErrorKind::ConditionFailed);
    let two = kv.set("flags/dark", "on").if_value("off").if_revision(flag.mod_revision);
    assert_eq!(kind(two.await), ErrorKind::Usage);

    // Text, bytes and owned values, borrowed or not.
    kv.set(String::from("flags/a"), vec![0xff]).await.unwrap();
    kv.set(b"flags/b", Cow::from("2")).if_absent().await.unwrap();
    let page = kv.list("flags/").limit(2).await.unwrap();
    assert_eq!(
        page.entries.iter().map(|it| &it.key[..]).collect::<Vec<_>>(),
        [b"flags/a", b"flags/b"]
    );
    assert!(page.has_more && page.entries[0].text().is_err());
    let rest = kv.list("flags/").after(page.last_key().unwrap()).stale().await.unwrap();
    assert_eq!(rest.into_iter().map(|it| it.key).collect::<Vec<_>>(), ["flags/dark"]);
    let mut names =
        kv.list_range("flags/a".."flags/b").keys_only().descending().stream().await.unwrap();
    assert_eq!(names.next().await.unwrap().unwrap().key, "flags/a");
    assert_eq!(names.next().await.unwrap(), None);

    assert_eq!(kv.list_range("flags/b"..).count().await.unwrap(), 2);
    assert_eq!(kv.list_range(.."flags/b").count().await.unwrap(), 1);
    assert_eq!(kv.list_range("flags/a"..="flags/b").count().await.unwrap(), 2);
    assert_eq!(kv.list_range(..).count().await.unwrap(), 3);
    assert_eq!(kv.count("flags/").await.unwrap(), 3);
    assert_eq!(kv.delete("flags/a").await.unwrap().keys, 1);
    assert_eq!(kv.delete("flags/a").await.unwrap().keys, 0);
    assert_eq!(kv.delete_prefix("flags/").await.unwrap().keys, 2);
    assert_eq!(kv.count("").stale().await.unwrap(), 0);
}

#[test]
fn what_makes_no_sense_is_refused_at_once() {
    for wrong in ["", "10.0.0.1", "ftp://10.0.0.1:10000", "a:1,,b:2", "a:0"] {
        let error = Client::connect(wrong).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Usage, "{wrong}");
        assert!(error.to_string().contains("; use "), "{error}");
    }
    let timeless = Client::builder().timeout(Duration::ZERO).build();
    assert_eq!(kind(timeless), ErrorKind::Usage);
    let kv = Client::builder().timeout(Duration::MAX).build().unwrap();
    // Outside of a runtime.
    let mut call = std::pin::pin!(kv.get("a").into_future());
    let mut context = std::task::Context::from_waker(std::task::Waker::noop());
    match call.as_mut().poll(&mut context) {
        std::task::Poll::Ready(result) => assert_eq!(kind(result), ErrorKind::Usage),
        std::task::Poll::Pending => panic!("nothing will ever wake it"),
    }
    runtime().block_on(async {
        assert_eq!(kind(kv.get("a").timeout(Duration::ZERO).await), ErrorKind::Usage);
        assert_eq!(kind(kv.set("a", "1").timeout(Duration::ZERO).await), ErrorKind::Usage);
    });
}

#[tokio::test]
async fn without_a_server_a_client_may_fail_fast() {
    // This socket does not listen, and keeps other tests from getting its port.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let nobody = socket.local_addr().unwrap();
    let kv = Client::builder().endpoints([nobody.to_string()]).timeout(LIMIT).fail_fast();
    let kv = kv.build().unwrap();
    let begun = Instant::now();
    for error in [
        kv.get("a").await.unwrap_err(),
        kv.set("a", "1").await.unwrap_err(),
        kv.request_id().await.unwrap_err(),
    ] {
        assert_eq!(error.kind(), ErrorKind::Unreachable);
        assert!(error.nothing_happened() && error.is_retryable());
        assert!(!error.to_string().contains('\n') && !error.details().is_empty(), "{error:?}");
    }
    assert!(begun.elapsed() < LIMIT);
}

/// The client that both share has connected in the first runtime, which then stands still.
#[test]
fn a_runtime_that_stands_still_holds_up_no_other() {
    let cluster = Cluster::start(1).unwrap();
    let kv = cluster.client();
    let (connected, is_connected) = mpsc::channel();
    let (go_on, stand_still) = mpsc::channel::<()>();
    let shared = kv.clone();
    let blocked = std::thread::spawn(move || {
        runtime().block_on(async {
            shared.set("a", "1").await.unwrap();
            connected.send(()).unwrap();
            stand_still.recv_timeout(LIMIT).unwrap();
            shared.get("a").await.unwrap()
        })
    });
    is_connected.recv_timeout(LIMIT).unwrap();
    runtime().block_on(async {
        for number in 0..100 {
            kv.set("a", number.to_string()).timeout(LIMIT / 2).await.unwrap();
            assert_eq!(kv.get("a").await.unwrap().unwrap().text(), Ok(&*number.to_string()));
        }
    });
    go_on.send(()).unwrap();
    assert_eq!(blocked.join().unwrap().unwrap().text(), Ok("99"));
}

#[tokio::test]
async fn calls_that_are_dropped_leave_nothing_behind() {
    let cluster = Cluster::start(3).unwrap();
    let kv = cluster.client();
    kv.set("first", "1").await.unwrap();
    for round in 0..10 {
        let mut kept = tokio::task::JoinSet::new();
        let mut dropped = Vec::new();
        for number in 0..1_000 {
            let set = kv.set(format!("{round}/{number}"), "1");
            let task = async move { set.await.map(drop) };
            match number % 2 {
                0 => drop(kept.spawn(task)),
                _ => dropped.push(tokio::spawn(task)),
            }
        }
        tokio::task::yield_now().await;
        dropped.iter().for_each(tokio::task::JoinHandle::abort);
        while let Some(result) = kept.join_next().await {
            result.unwrap().unwrap();
        }
    }
    // What was dropped has a name, and none is kept beyond what a session may have open.
    let unknown = kv.unknown_writes();
    assert!(unknown.len() <= 4096);
    assert!(kv.count("").await.unwrap() > 5_000);
}

#[tokio::test]
async fn a_write_that_was_named_before_it_was_sent_is_applied_once() {
    let cluster = Cluster::start(1).unwrap();
    let kv = cluster.client();
    let id = kv.request_id().await.unwrap();
    assert!(kv.unknown_writes().is_empty(), "nothing was sent");
    // The caller hangs up while the write is under way.
    let mut call = Box::pin(kv.set("order", "paid").request_id(id).into_future());
    let polled =
        std::future::poll_fn(|context| std::task::Poll::Ready(call.as_mut().poll(context)));
    assert!(polled.await.is_pending());
    drop(call);
    assert_eq!(kv.unknown_writes(), [id]);

    // Another process repeats it by its name.
    let named: RequestId = id.to_string().parse().unwrap();
    let other = Client::connect(cluster.endpoints()).unwrap();
    let first = other.set("order", "paid").request_id(named).await.unwrap();
    let second = kv.set("order", "paid").request_id(id).await.unwrap();
    assert_eq!((&first, first.version), (&second, 1));
    assert!(kv.unknown_writes().is_empty());
}

#[tokio::test]
async fn a_retry_of_a_completed_write_returns_the_original_result_after_other_writes() {
    let cluster = Cluster::start(1).unwrap();
    let kv = cluster.client();
    let other = Client::builder().endpoints([cluster.endpoints()]).timeout(LIMIT).build().unwrap();
    let mut ids = Vec::new();
    for _ in 0..6 {
        ids.push(kv.request_id().await.unwrap());
    }
    let writes = async |kv: &Client| {
        let txn = kv.txn().then(Op::set("t", "1")).then(Op::get("other")).request_id(ids[0]);
        (
            txn.await.unwrap().into_results().unwrap(),
            kv.set("a", "1").if_absent().request_id(ids[1]).await.unwrap(),
            kv.set("a", "2").if_absent().request_id(ids[2]).await.unwrap_err().found_revision(),
            kv.delete("a").request_id(ids[3]).await.unwrap(),
            kv.set("b", "1").ttl(HOUR).request_id(ids[4]).await.unwrap(),
            kv.grant_lease(HOUR).request_id(ids[5]).await.unwrap(),
        )
    };
    let original = writes(&kv).await;
    for (client, other_writes) in [(&kv, 1), (&other, 4000), (&kv, 1)] {
        let sets = (0..other_writes).map(|_| kv.set("other", "1").into_future());
        for written in tokio::task::JoinSet::from_iter(sets).join_all().await {
            written.unwrap();
        }
        assert_eq!(writes(client).await, original, "after {other_writes} more writes");
    }
    assert_eq!(kv.get("t").await.unwrap().unwrap().version, 1);
    assert_eq!(kind(kv.set("a", "3").request_id(ids[1]).await), ErrorKind::Refused);
}

#[tokio::test]
async fn a_forged_cursor_reads_only_what_its_list_allows() {
    let cluster = Cluster::start(1).unwrap();
    let kv = cluster.client();
    for key in ["admin/a", "admin/b", "users/a", "users/b", "users/c", "vault/a"] {
        kv.set(key, "secret").await.unwrap();
    }
    let as_text = async |list: kvstore::List| -> Cursor {
        list.stream().await.unwrap().cursor().to_string().parse().unwrap()
    };
    let users = || kv.list("users/").limit(2).keys_only();
    let other = as_text(kv.list("admin/")).await;
    for list in [kv.list_from(&other), users().resume(&other)] {
        assert_eq!(kind(list.clone().await), ErrorKind::Usage);
        assert_eq!(kind(list.clone().stream().await), ErrorKind::Usage);
        assert_eq!(kind(list.count().await), ErrorKind::Usage);
    }
    assert_eq!(kv.list_from(&other.trusted()).await.unwrap().entries.len(), 2);

    for (forged, expected) in [
        (kv.list("users/").after("a"), ["users/a", "users/b"]),
        (kv.list("users/").after("z").descending(), ["users/c", "users/b"]),
    ] {
        let page = users().resume(&as_text(forged).await).await.unwrap();
        assert_eq!(Vec::from_iter(page.iter().map(|it| it.key.clone())), expected);
        assert!(page.iter().all(|it| it.value.is_empty()));
        kv.set("users/b", "later").await.unwrap();
        let cursor: Cursor = page.cursor.unwrap().to_string().parse().unwrap();
        let last = users().resume(&cursor.trusted()).await.unwrap();
        assert_eq!((last.entries.len(), last.revision), (1, page.revision));
    }

    let deleted = kv.delete("vault/a").await.unwrap().revision;
    let earlier = as_text(kv.list("vault/").at_revision(Revision(deleted.0 - 1))).await;
    let page = kv.list("vault/").resume(&earlier).await.unwrap();
    assert_eq!((page.entries.len(), page.revision), (0, deleted));
}

#[tokio::test]
async fn a_retried_write_succeeds_after_its_revision_was_compacted() {
    let cluster = Cluster::start(1).unwrap();
    let kv = cluster.client();
    let lock = kv.lock("lock").ttl(HOUR).await.unwrap();
    for key in ["single", "many/a", "many/b"] {
        kv.set(key, "1").await.unwrap();
    }
    let mut ids = Vec::new();
    for _ in 0..6 {
        ids.push(kv.request_id().await.unwrap());
    }
    let fenced = lock.client();
    let sets = [
        kv.set("stays", "1").ttl(HOUR).request_id(ids[0]),
        fenced.set("changes", "1").request_id(ids[1]),
    ];
    let deletes =
        [fenced.delete("single").request_id(ids[2]), fenced.delete("missing").request_id(ids[3])];
    let delete_many = fenced.delete_prefix("many/").request_id(ids[4]);
    let conflict = fenced.set("stays", "2").if_absent().request_id(ids[5]);
    let run = async || {
        let written = [sets[0].clone().await.unwrap(), sets[1].clone().await.unwrap()];
        let deleted = [deletes[0].clone().await.unwrap(), deletes[1].clone().await.unwrap()];
        let found = conflict.clone().await.unwrap_err().found_revision();
        (written, deleted, delete_many.clone().await.unwrap(), found)
    };
    let (written, deleted, many, found) = run().await;
    kv.set("changes", "2").await.unwrap();
    kv.compact(kv.set("later", "").await.unwrap().revision).await.unwrap();

    let (written_again, deleted_again, many_again, found_again) = run().await;
    assert_eq!((&written_again[0], deleted_again, found_again), (&written[0], deleted, found));
    let changed = &written_again[1];
    assert_eq!((changed.revision, changed.is_complete), (written[1].revision, false));
    assert_eq!((many_again.revision, many_again.is_complete), (many.revision, false));
    assert_eq!(kv.get("changes").await.unwrap().unwrap().value, "2");
}

#[tokio::test]
async fn a_limit_of_zero_returns_no_cursor_that_stands_still() {
    let cluster = Cluster::start(1).unwrap();
    let kv = cluster.client();
    kv.set("p/a", "1").await.unwrap();
    kv.set("p/b", "2").await.unwrap();
    let second = kv.list("p/").limit(1).await.unwrap().cursor.unwrap();
    for list in [kv.list("p/"), kv.list_range(..).descending(), kv.list_from(&second)] {
        let list = list.limit(0);
        let stream = list.clone().stream().await.unwrap();
        assert!(!kv.list_from(&stream.cursor()).await.unwrap().entries.is_empty());
        for page in [list.await.unwrap(), stream.collect().await.unwrap()] {
            assert_eq!((page.entries.len(), page.has_more, page.cursor), (0, true, None));
        }
    }
    assert!(!kv.list("q/").limit(0).await.unwrap().has_more);
}

#[tokio::test]
async fn a_page_can_be_iterated_by_reference() {
    let cluster = Cluster::start(1).unwrap();
    let kv = cluster.client();
    kv.set("app", "1").await.unwrap();
    kv.set("apple", "2").await.unwrap();
    let (page, mut keys) = (kv.list("app").await.unwrap(), Vec::new());
    for entry in &page {
        keys.push(entry.key.clone());
    }
    assert_eq!(keys, ["app", "apple"]);
    assert!(page.iter().eq(&page.entries));
}

#[tokio::test]
async fn a_missing_key_has_revision_zero() {
    let cluster = Cluster::start(1).unwrap();
    let plain = cluster.client();
    let lock = plain.lock("l").ttl(HOUR).await.unwrap();
    // A fenced write is sent as a transaction.
    for kv in [&plain, lock.client()] {
        assert_eq!(kv.delete("a").if_revision(Revision(0)).await.unwrap().keys, 0);
        let created = kv.set("a", "1").if_revision(Revision(0)).await.unwrap();
        let exists = kv.set("a", "2").if_revision(Revision(0)).await.unwrap_err();
        assert_eq!(exists.found_revision(), Some(created.revision));
        assert_eq!(kind(kv.delete("a").if_revision(Revision(0)).await), ErrorKind::ConditionFailed);
        assert_eq!(kv.delete("a").if_revision(created.revision).await.unwrap().keys, 1);
        let gone = kv.set("a", "3").if_revision(created.revision).await;
        assert_eq!(kind(gone), ErrorKind::ConditionFailed);
    }
}

#[tokio::test]
async fn a_holder_cannot_move_its_key_to_another_lease() {
    let cluster = Cluster::start(1).unwrap();
    let kv = cluster.client();
    let other = kv.grant_lease(HOUR).await.unwrap();
    let lock = kv.campaign("e", "1").ttl(HOUR).await.unwrap();
    let (key, own) = (lock.fence().key.clone(), lock.lease().id());
    let by_fence = kv.fenced(lock.fence().clone());
    for set in [lock.proclaim("2"), lock.client().set(&key, "2"), by_fence.set(&key, "2")] {
        assert_eq!(kind(set.clone().ttl(HOUR).await), ErrorKind::Usage);
        assert_eq!(kind(set.clone().lease(other).await), ErrorKind::Usage);
        for allowed in [set.clone().keep_lease(), set.clone().lease(own), set] {
            assert_eq!(allowed.await.unwrap().lease, Some(own));
        }
    }
    for set in [Op::set(&key, "3").ttl(HOUR), Op::set(&key, "3").lease(other)] {
        assert_eq!(kind(by_fence.txn().then(set.clone()).await), ErrorKind::Usage);
        assert_eq!(kind(by_fence.txn().otherwise(set).await), ErrorKind::Usage);
    }
    lock.release().await.unwrap();
    assert_eq!(kv.count("e/").await.unwrap(), 0);

    // A fence on an ordinary key does not restrict that key's lease.
    let fence = Fence::new("jobs/17", kv.set("jobs/17", "1").await.unwrap().revision);
    assert!(kv.fenced(fence).set("jobs/17", "2").ttl(HOUR).await.unwrap().lease.is_some());
}

#[tokio::test]
async fn a_lock_is_released_even_if_its_key_was_detached() {
    let cluster = Cluster::start(1).unwrap();
    let kv = cluster.client();
    let outer = kv.lock("outer").ttl(HOUR).await.unwrap();
    let inner = outer.client().lock("l").ttl(HOUR).await.unwrap();
    kv.set(&inner.fence().key, "permanent").await.unwrap();
    outer.release().await.unwrap();
    inner.release().await.unwrap();
    assert_eq!(kv.count("l/").await.unwrap(), 0);

    let lock = kv.lock("l").ttl(HOUR).await.unwrap();
    kv.set(&lock.fence().key, "").ttl(HOUR).await.unwrap();
    kv.revoke_lease(lock.lease().id()).await.unwrap();
    lock.release().await.unwrap();
    assert_eq!(kv.count("l/").await.unwrap(), 0);

    let dropped = kv.lock("l").ttl(HOUR).await.unwrap();
    kv.set(&dropped.fence().key, "").ttl(HOUR).await.unwrap();
    drop(dropped);
    let lock = kv.lock("l").ttl(HOUR).acquire_timeout(LIMIT).await.unwrap().unwrap();

    // A key that was created again under the same name is not the holder's.
    let key = lock.fence().key.clone();
    kv.delete(&key).await.unwrap();
    kv.set(&key, "new").await.unwrap();
    lock.release().await.unwrap();
    assert!(kv.get(&key).await.unwrap().is_some());
}

#[test]
fn blocking_code_acquires_with_a_timeout_and_waits_for_a_loss() {
    let cluster = Cluster::start(1).unwrap();
    let (kv, short) = (cluster.client(), Duration::from_millis(20));
    let contend = |timeout| kv.lock("l").ttl(HOUR).acquire_timeout(timeout);
    let lock = contend(Duration::ZERO).wait().unwrap().expect("it is free");
    assert!(contend(short).wait().unwrap().is_none());
    assert!(runtime().block_on(contend(short)).unwrap().is_none());
    assert!(lock.lost().wait_timeout(short).is_none());
    assert!(lock.lease().lost().wait_timeout(Duration::ZERO).is_none());

    let next = std::thread::scope(|scope| {
        let lost = scope.spawn(|| lock.lost().wait());
        let next = scope.spawn(|| contend(Duration::MAX).wait());
        kv.delete(&lock.fence().key).wait().unwrap();
        assert_eq!(lost.join().unwrap().kind(), ErrorKind::LeaseLost);
        next.join().unwrap().unwrap().expect("the holder is gone")
    });
    let lost = lock.lease().lost().wait_timeout(Duration::MAX);
    assert_eq!(lost.map(|it| it.kind()), Some(ErrorKind::LeaseLost));

    let mut watcher = kv.watch("idle").wait().unwrap();
    block_on(async { tokio::time::timeout(short, watcher.next()).await }).unwrap().unwrap_err();
    next.release().wait().unwrap();
}

#[tokio::test]
async fn a_name_stays_good_until_a_server_has_dealt_with_the_write() {
    let mut cluster = Cluster::start(1).unwrap();
    let kv = cluster.client();
    let id = kv.request_id().await.unwrap();
    cluster.kill_leader().unwrap();
    // After this the client knows that the server is gone, and sends nothing.
    let short = Duration::from_millis(500);
    kv.get("a").timeout(short).await.unwrap_err();
    let error = kv.set("a", "1").request_id(id).timeout(short).await.unwrap_err();
    assert!(error.nothing_happened() && error.is_retryable(), "{error:?}");
    cluster.restart().unwrap();
    // What is written meanwhile does not use the name up.
    kv.set("b", "1").await.unwrap();
    kv.set("b", "2").await.unwrap();
    assert_eq!(kv.set("a", "1").request_id(id).await.unwrap().version, 1);
}

#[tokio::test]
async fn a_test_kills_the_leader_and_starts_it_again() {
    let mut cluster = Cluster::start(3).unwrap();
    let kv = cluster.client();
    for round in 0..3 {
        kv.set("round", round.to_string()).await.unwrap();
        let killed = cluster.kill_leader().unwrap();
        assert!(!cluster.running().any(|id| id == killed));
        assert_eq!(kv.get("round").await.unwrap().unwrap().text(), Ok(&*round.to_string()));
        cluster.restart().unwrap();
        assert_eq!(cluster.running().count(), 3);
    }
    assert_eq!(kind(cluster.kill("s4").map(drop)), ErrorKind::Usage);
}

/// A child process has a copy of the server's socket in the same way, until its `exec`.
#[test]
fn a_restart_waits_for_a_port_that_is_still_open() {
    let mut cluster = Cluster::start(2).unwrap();
    cluster.client().set("a", "1").wait().unwrap();
    ["s1", "s2"].into_iter().for_each(|id| cluster.kill(id).unwrap());
    let listen = |address| eventually("a free port", LIMIT, || Listener::bind(address).ok());
    let endpoints = cluster.endpoints();
    let open: Vec<Listener> = endpoints.split(',').map(listen).collect();
    let closing = std::thread::spawn(move || {
        for listener in open {
            std::thread::sleep(Duration::from_millis(200));
            drop(listener);
        }
    });
    cluster.restart().unwrap();
    closing.join().unwrap();
    assert!(cluster.client().get("a").wait().unwrap().is_some());
}

#[test]
fn programs_without_a_runtime_wait_for_their_calls() {
    let cluster = Cluster::start(1).unwrap();
    let kv = Client::connect(cluster.endpoints()).unwrap();
    kv.set("a", "1").if_absent().wait().unwrap();
    let shared = kv.clone();
    std::thread::spawn(move || shared.set("b", "2").wait()).join().unwrap().unwrap();
    assert_eq!(kv.count("").wait().unwrap(), 2);
    // Where one must not wait, it works all the same.
    runtime().block_on(async { assert!(kv.get("a").wait().unwrap().is_some()) });
}

#[test]
fn a_server_on_port_0_says_which_port_it_has() {
    let directory = tempfile::tempdir().unwrap();
    for round in 0..2 {
        let (listening, listens) = mpsc::channel();
        let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
        let mut options = Launch::new("s1".to_owned(), Config::default());
        (options.data, options.is_temporary) = (Some(directory.path().join("s1")), true);
        options.address = Some("127.0.0.1:0".to_owned());
        let server = std::thread::spawn(move || -> Result<(), String> {
            let events = Arc::new(move |event: &Event| {
                if let Event::Listening { address, .. } = event {
                    listening.send(address.clone()).unwrap();
                }
            });
            let served = server::serve(options, events, async { drop(stopped.await) });
            served.map_err(|error| error.to_string())
        });
        let Ok(address) = listens.recv_timeout(LIMIT) else {
            drop(stop);
            panic!("start {round} failed: {:?}", server.join());
        };
        let kv = Client::connect(&address).unwrap();
        assert_eq!(kv.count("").wait().unwrap(), round, "{address}");
        kv.set(round.to_string(), "1").wait().unwrap();
        drop(stop);
        server.join().unwrap().unwrap();
    }
}

/// Notes whether the client has reported a server that it connected to.
struct Reports(Arc<AtomicBool>);

impl tracing::Subscriber for Reports {
    fn enabled(&self, metadata: &tracing::Metadata<'_>) -> bool {
        metadata.target() == "kvstore::client"
    }
    fn new_span(&self, _: &tracing::span::Attributes<'_>) -> tracing::span::Id {
        tracing::span::Id::from_u64(1)
    }
    fn record(&self, _: &tracing::span::Id, _: &tracing::span::Record<'_>) {}
    fn record_follows_from(&self, _: &tracing::span::Id, _: &tracing::span::Id) {}
    fn event(&self, event: &tracing::Event<'_>) {
        if event.metadata().fields().field("server").is_some() {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    fn enter(&self, _: &tracing::span::Id) {}
    fn exit(&self, _: &tracing::span::Id) {}
}

#[test]
fn connections_are_reported_to_tracing() {
    let cluster = Cluster::start(1).unwrap();
    let connect = || Client::connect(cluster.endpoints()).unwrap();
    // What is reported for the first time while another subscriber comes may be lost to it.
    runtime().block_on(async { connect().set("a", "1").await }).unwrap();
    let has_reported = Arc::new(AtomicBool::new(false));
    tracing::subscriber::with_default(Reports(Arc::clone(&has_reported)), || {
        runtime().block_on(async { connect().set("a", "1").await }).unwrap();
    });
    assert!(has_reported.load(Ordering::Relaxed));
}
