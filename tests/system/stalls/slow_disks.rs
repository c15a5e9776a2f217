//! One slow disk delays no client, and a cluster whose disks are all slow still has a leader.

use std::time::Duration;

use verify::cluster::{Cluster, eventually};
use verify::http::{Gateway, http2};

use super::{LIMIT, Tracer, number_of, register, started_with_disk};

/// Longer than the longest election timeout of `started_with_disk`.
const SLOW_SYNC: Duration = Duration::from_millis(1200);

fn delay_syncs(cluster: &Cluster, id: &str, delay: Duration) -> Tracer {
    let inject = format!("fdatasync:delay_enter={}", delay.as_micros());
    Tracer::attach(cluster.server(id).pid(), &inject)
}

pub(super) fn hung_follower() {
    // An election would make the follower wait for its disk.
    let extra = "[raft]\nelection = \"3s..6s\"\n[wal]\ndisk = \"thread\"\n".to_owned();
    let mut cluster = Cluster::with(super::KVCTL, &super::Settings { extra, ..Default::default() });
    cluster.start_all();
    let (register, follower) = (register(&cluster), cluster.follower());
    let tracer = delay_syncs(&cluster, &follower, 10 * LIMIT);
    let address = cluster.server(&follower).address();
    eventually("the follower to apply what it has not stored", LIMIT, || {
        let status = cluster.status()?;
        let own = status["members"].as_array()?.iter().find(|it| it["id"] == follower.as_str())?;
        (own["applied"].as_u64()? > own["durable"].as_u64()? + 100).then_some(())
    });
    cluster.kvctl(&["set", "late", "1"]).expect_code(0);
    cluster.kvctl_at(address, &["get", "late"]).expect_output("1");
    register.wait_for_read(number_of(&cluster, &follower));
    tracer.detach();
    register.stop();
    cluster.wait_until_level(LIMIT);
}

/// The former leader cannot store the term of its successor, so it can serve no client.
pub(super) fn hung_leader_sends_clients_away() {
    let extra = format!("{}[wal]\ndisk = \"thread\"\n", super::PRODUCT_TIMING);
    let mut cluster = Cluster::with(super::KVCTL, &super::Settings { extra, ..Default::default() });
    cluster.servers().iter().for_each(|server| cluster.add_http_address(server.id()));
    cluster.start_all();
    let (register, leader) = (register(&cluster), cluster.leader());
    let health = |wanted: &[u8]| {
        eventually("a change of the gRPC health", 2 * LIMIT, || {
            (grpc_health(Gateway::of(cluster.server(&leader)))? == wanted).then_some(())
        });
    };
    let tracer = delay_syncs(&cluster, &leader, 10 * LIMIT);
    health(b"\x08\x02");
    tracer.detach();
    health(b"\x08\x01");
    register.stop();
}

pub(super) fn all_slow() {
    let mut cluster = started_with_disk("auto");
    let register = register(&cluster);
    let ids = ["s1", "s2", "s3"];
    let tracers = ids.map(|id| delay_syncs(&cluster, id, SLOW_SYNC));
    ids.iter().for_each(|id| _ = cluster.server(id).events().wait_for_event("disk-slow", LIMIT));
    register.wait_for_write();
    (0..ids.len()).for_each(|server| register.wait_for_read(server));
    let leader = cluster.leader();
    cluster.server_mut(&leader).kill();
    assert_ne!(cluster.leader(), leader);
    register.wait_for_write();
    drop(tracers);
    register.stop();
}

/// The message with which a server responds to a gRPC health check.
fn grpc_health(gateway: Gateway) -> Option<bytes::Bytes> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    let check = async {
        let stream = tokio::net::TcpStream::connect(gateway.address).await.ok()?;
        let request = http::Request::post("http://any.test/grpc.health.v1.Health/Check");
        let request = request.header("content-type", "application/grpc").body(()).ok()?;
        let mut client = http2::connect(stream).await.ok()?.ready().await.ok()?;
        let (response, mut body) = client.send_request(request, false).ok()?;
        body.send_data(http2::frame(b""), true).ok()?;
        let chunk = http2::next_chunk(response.await.ok()?.body_mut()).await?.ok()?;
        http2::take_message(&mut chunk.into())
    };
    runtime.block_on(async { tokio::time::timeout(LIMIT, check).await.ok()? })
}
