//! The Watch service: failover, compaction races, large revisions and progress.

use serde_json::{Value, json};

use crate::http_cluster::{Exchange, Gateway, LIMIT, base64, started};

/// Creates a watch on a new stream, and reads its confirmation.
fn watch(gateway: Gateway, create: Value) -> Exchange {
    let mut stream = gateway.stream("/v3/watch", "", &json!({ "create_request": create }));
    assert_eq!(result(&mut stream)["created"], true);
    stream
}

fn result(stream: &mut Exchange) -> Value {
    let mut line = stream.next().unwrap();
    assert_eq!(line.get("error"), None);
    line["result"].take()
}

fn number(value: &Value) -> u64 {
    value.as_str().map_or(0, |text| text.parse().unwrap())
}

fn events(result: &Value) -> &[Value] {
    result["events"].as_array().map_or(&[], Vec::as_slice)
}

fn put(gateway: Gateway, key: &str, value: &str) -> u64 {
    let request = json!({ "key": base64(key), "value": base64(value) });
    number(&gateway.call("/v3/kv/put", &request)["header"]["revision"])
}

#[test]
fn a_watch_outlasts_a_failover_and_progress_never_overtakes_its_events() {
    let mut cluster = started(3, "");
    let (leader, gateway) = (cluster.leader(), Gateway::of(cluster.server(&cluster.follower())));
    let mut stream = watch(gateway, json!({ "key": base64("a") }));
    for round in 0..20 {
        if round == 10 {
            cluster.server_mut(&leader).kill();
        }
        let (watched, other) = (put(gateway, "a", ""), put(gateway, "b", ""));
        stream.write(r#"{"progress_request":{}}"#);
        let event = result(&mut stream);
        assert_eq!(number(&events(&event)[0]["kv"]["mod_revision"]), watched, "{event}");
        let progress = result(&mut stream);
        assert_eq!((&progress["watch_id"], events(&progress)), (&json!("-1"), &[][..]));
        assert_eq!(number(&progress["header"]["revision"]), other);
    }
}

#[test]
fn a_compaction_that_is_applied_together_with_the_writes_cancels_no_watch() {
    // While the follower is paused, a short stall of another server would cause an election.
    let cluster = started(3, "[raft]\nelection = \"3s..6s\"");
    let follower = cluster.server(&cluster.follower());
    let (leader, gateway) = (Gateway::of(cluster.server(&cluster.leader())), Gateway::of(follower));
    put(gateway, "a", "0");
    let mut busy = watch(gateway, json!({ "key": base64("a"), "prev_kv": true }));
    let mut idle = watch(gateway, json!({ "key": base64("b") }));
    follower.pause();
    let last = ["1", "2", "3"].map(|value| put(leader, "a", value))[2];
    leader.call("/v3/kv/compaction", &json!({ "revision": last }));
    follower.resume();
    for previous in ["0", "1", "2"] {
        assert_eq!(events(&result(&mut busy))[0]["prev_kv"]["value"], base64(previous));
    }
    let written = put(gateway, "b", "");
    assert_eq!(number(&events(&result(&mut idle))[0]["kv"]["mod_revision"]), written);

    put(gateway, "a", "4");
    let from = |start| json!({ "key": base64("a"), "prev_kv": true, "start_revision": start });
    let too_early = result(&mut watch(gateway, from(last - 1)));
    assert_eq!(
        (&too_early["canceled"], number(&too_early["compact_revision"])),
        (&json!(true), last)
    );
    let mut at_compaction = watch(gateway, from(last));
    assert_eq!(events(&result(&mut at_compaction))[0].get("prev_kv"), None);
    assert_eq!(events(&result(&mut at_compaction))[0]["prev_kv"]["value"], base64("3"));
}

#[test]
fn many_watches_of_one_key_each_get_every_revision_in_order() {
    const WATCHES: usize = 40;
    let cluster = started(1, "");
    let gateway = Gateway::of(cluster.server("s1"));
    let create = json!({ "key": base64("a") });
    let mut stream = watch(gateway, create.clone());
    for _ in 1..WATCHES {
        stream.write(&json!({ "create_request": create }).to_string());
        assert_eq!(result(&mut stream)["created"], true);
    }
    let mut written: Vec<u64> = std::thread::scope(|scope| {
        let writers = [(); 8].map(|()| scope.spawn(|| [(); 4].map(|()| put(gateway, "a", ""))));
        writers.into_iter().flat_map(|writer| writer.join().unwrap()).collect()
    });
    written.sort_unstable();
    let mut received = vec![Vec::new(); WATCHES];
    while received.iter().any(|revisions| revisions.len() < written.len()) {
        let response = result(&mut stream);
        let revisions = &mut received[usize::try_from(number(&response["watch_id"])).unwrap()];
        revisions.extend(events(&response).iter().map(|it| number(&it["kv"]["mod_revision"])));
        assert_eq!(revisions.last(), Some(&number(&response["header"]["revision"])));
    }
    assert_eq!(received, vec![written; WATCHES]);
}

#[test]
fn a_large_revision_is_one_response_unless_the_watch_accepts_fragments() {
    const KEYS: usize = 24;
    let cluster = started(1, "");
    let gateway = Gateway::of(cluster.server("s1"));
    let value = "v".repeat(70_000);
    (0..KEYS).for_each(|key| _ = put(gateway, &format!("a/{key:02}"), &value));
    let range = json!({ "key": base64("a/"), "range_end": base64("a0") });
    let [mut whole, mut fragmented] = [false, true].map(|fragment| {
        let mut create = range.clone();
        (create["prev_kv"], create["fragment"]) = (true.into(), fragment.into());
        watch(gateway, create)
    });
    gateway.call("/v3/kv/deleterange", &range);
    whole.write(r#"{"progress_request":{}}"#);

    let response = result(&mut whole);
    assert_eq!((events(&response).len(), response.get("fragment")), (KEYS, None));
    assert!(events(&response).iter().all(|event| event["prev_kv"]["value"] == base64(&value)));
    assert_eq!(result(&mut whole)["watch_id"], "-1");

    let mut fragments = vec![result(&mut fragmented)];
    while fragments.last().unwrap()["fragment"] == true {
        fragments.push(result(&mut fragmented));
    }
    assert!(fragments.len() > 1);
    assert!(fragments.iter().flat_map(events).eq(events(&response)));
}

#[test]
fn periodic_progress_goes_only_to_watches_that_want_it_and_have_started() {
    let cluster = started(1, "[http]\nwatch_progress = \"100ms\"");
    let gateway = Gateway::of(cluster.server("s1"));
    let current = put(gateway, "other", "");
    let mut stream = watch(gateway, json!({ "key": base64("a") }));
    for (id, start) in [(1, current + 1), (2, 0)] {
        let create =
            json!({ "key": base64("a"), "start_revision": start, "progress_notify": true });
        stream.write(&json!({ "create_request": create }).to_string());
        assert_eq!(number(&result(&mut stream)["watch_id"]), id);
    }
    // Closing the client's side ends no watch.
    stream.write("");
    for _ in 0..3 {
        let progress = result(&mut stream);
        let found = [&progress["watch_id"], &progress["header"]["revision"]].map(number);
        assert_eq!((found, events(&progress)), ([2, current], &[][..]));
    }
}

#[test]
fn a_restarted_server_without_a_leader_lets_clients_resume_their_watches() {
    let mut cluster = started(3, "[raft]\nsnapshot_every = '1MiB'");
    // Compression shrinks each entry to a quarter. Together they must still exceed the interval.
    for _ in 0..10 {
        cluster.kvctl_with_input(&["set", "a", "-"], &vec![b'x'; 500_000]).expect_code(0);
    }
    cluster.server("s1").events().wait_for_event("snapshot", LIMIT);
    cluster.kvctl(&["set", "a", "1"]).expect_code(0);
    cluster.wait_until_caught_up("s1", LIMIT);
    cluster.kill_all();
    cluster.start("s1");
    cluster.server("s1").events().wait_for_event("listening", LIMIT);
    let create = json!({ "create_request": { "key": base64("a") } });
    let response = Gateway::of(cluster.server("s1")).stream("/v3/watch", "", &create).next();
    let error = &response.unwrap()["error"];
    assert_eq!(error["code"], 14, "{error}");
    // The Go client would give up after "etcdserver: no leader".
    assert_eq!(error["message"], "no leader; retry");
}
