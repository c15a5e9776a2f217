//! One slow disk delays no client, and a cluster whose disks are all slow still has a leader.

use std::time::Duration;

use verify::cluster::{Cluster, eventually};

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
