//! The product names the member that has a slow disk.

use serde_json::Value;
use verify::cluster::eventually;

use super::{LIMIT, Tracer, register, started_with_disk};

/// The disk is first slow, then hangs, and then recovers. The log has one event for all of that,
/// and one for the recovery.
pub(super) fn slow_and_hanging_disk() {
    let cluster = started_with_disk("auto");
    let register = register(&cluster);
    let id = cluster.follower();
    let server = cluster.server(&id);
    let wait_for_warning = |words: &str| {
        eventually(words, LIMIT, || {
            let health = cluster.kvctl(&["health", "-o", "json"]).json();
            let is_it = |it: &Value| {
                (it["server"] == id && it["kind"] == "slow_disk")
                    && it["message"].as_str().is_some_and(|message| message.contains(words))
            };
            health["warnings"].as_array()?.iter().any(is_it).then_some(())
        });
    };
    let tracer = Tracer::attach(server.pid(), "fdatasync:delay_enter=300000");
    wait_for_warning("syncs take");
    tracer.detach();
    let tracer = Tracer::hang_disk(server.pid());
    wait_for_warning("a sync has been hanging for");
    let count = |name: &str| server.events().lines().concat().matches(name).count();
    let recoveries = count("\"disk-in-time\"");
    assert_eq!(count("\"disk-slow\""), recoveries + 1);
    tracer.detach();
    eventually("the recovery", 4 * LIMIT, || {
        (count("\"disk-in-time\"") > recoveries).then_some(())
    });
    register.stop();
}
