//! A server that has no cluster, or is partitioned from it.

use verify::cluster::eventually;

use super::{EventSource, failure, get, get_failure, put, request};
use crate::http_cluster::{Gateway, LIMIT, configured};

#[test]
fn a_partitioned_follower_tells_writes_that_were_not_applied_from_unknown_ones() {
    let mut cluster = configured(3, verify::cluster::PRODUCT_TIMING);
    cluster.start("s1");
    cluster.server("s1").events().wait_for_event("http", LIMIT);
    let status = get(Gateway::of(cluster.server("s1")), "/v1/status");
    assert!(status["leader"].is_null() && status["server"]["role"] == "joining", "{status}");
    cluster.start_all();
    cluster.servers().iter().for_each(|server| Gateway::of(server).wait_until_healthy());

    // On a slow machine the follower may notice the partition before it has forwarded the write.
    eventually("a write with an unknown outcome", 3 * LIMIT, || {
        let id = cluster.follower();
        let server = Gateway::of(cluster.server(&id));
        let others = || cluster.servers().iter().filter(|other| other.id() != id);
        put(server, "k", "old");
        let watch = EventSource::open(server, "/v1/watch", "");
        others().for_each(|other| other.pause());
        let forwarded = server.send("PUT", "/v1/kv/forwarded", "", "");
        eventually("no leader", LIMIT, || get(server, "/v1/status")["leader"].as_null());
        assert_eq!(server.get("/v1/kv/k?stale"), (200, "old".into()));
        std::thread::scope(|scope| {
            scope.spawn(|| assert_eq!(get_failure(server, "/v1/kv/k"), "503 no_leader"));
            assert_eq!(failure(request(server, "PUT", "/v1/kv/k", "", "new")), "503 no_leader");
        });
        assert!(["no_leader", "timed_out"].contains(&watch.end().as_str().unwrap()));
        let (status, error) = forwarded.finish();

        others().for_each(|other| other.resume());
        server.wait_until_healthy();
        assert_eq!(server.get("/v1/kv/k"), (200, "old".into()));
        if status == 503 {
            assert_eq!(get_failure(server, "/v1/kv/forwarded"), "404 not_found");
            return None;
        }
        assert_eq!(failure((status, serde_json::from_str(&error).unwrap())), "504 unknown");
        Some(())
    });
}
