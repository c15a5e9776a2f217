//! Whatever befalls `kvctl lock` or the cluster, a command has ended before the next one begins.

use rustix::process::kill_process;

use super::*;

/// A holder whose command ignores SIGTERM and has started a daemon, with the supervisor's process
/// id; and a waiter whose command fails if one of the two still runs.
fn holder_and_waiter(cluster: &Cluster, ttl: &str) -> (Background, Pid, Background) {
    let script = r#"trap "" TERM; daemon=$(setsid sleep 100 >/dev/null & echo $!)
                    echo running $PPID $$ $daemon >&2; read line; true"#;
    let holder = cluster.background(&format!("kvctl lock x --ttl {ttl} -- sh -c '{script}'"));
    let [supervisor, shell, daemon] = pids(&holder.wait_for_text("running"))[..] else { panic!() };
    let check = format!("! grep -qs ^Vm /proc/{shell}/status /proc/{daemon}/status");
    let waiter = cluster.background(&format!("kvctl lock x --ttl {ttl} -- sh -c '{check}'"));
    waiter.wait_for_text("waiting");
    (holder, supervisor, waiter)
}

#[test]
fn what_a_command_leaves_running_ends_before_the_lock_is_released() {
    let cluster = started(1);
    let (mut holder, _, mut waiter) = holder_and_waiter(&cluster, "1h");
    drop(holder.child.stdin.take());
    assert_eq!((holder.wait(), waiter.wait()), (Some(0), Some(0)));
    holder.wait_for_text("left running");
}

#[test]
fn a_lock_that_is_killed_takes_all_that_its_command_started_along() {
    let cluster = started(1);
    let (holder, _, mut waiter) = holder_and_waiter(&cluster, "4s");
    holder.signal(Signal::KILL);
    assert_eq!(waiter.wait(), Some(0));
}

#[test]
fn so_does_a_supervisor_that_is_killed() {
    let cluster = started(1);
    let (mut holder, supervisor, mut waiter) = holder_and_waiter(&cluster, "1h");
    kill_process(supervisor, Signal::KILL).unwrap();
    assert_eq!((holder.wait(), waiter.wait()), (Some(1), Some(0)));
}

#[test]
fn the_command_of_a_lock_that_is_stopped_ends_in_time() {
    let cluster = started(1);
    let (mut holder, _, mut waiter) = holder_and_waiter(&cluster, "12s");
    holder.signal(Signal::STOP);
    assert_eq!(waiter.wait(), Some(0));
    holder.signal(Signal::CONT);
    assert_eq!(holder.wait(), Some(12));
}

#[test]
fn a_lock_whose_key_is_deleted_ends_its_command() {
    let line = "kvctl lock x --ttl 1h -- sh -c 'kvctl del $KVCTL_LOCK_KEY; sleep 100'";
    started(1).sh(line).expect_text(12, "was deleted");
}

#[test]
fn a_holder_outlasts_a_dead_leader_and_a_majority_frozen_for_a_third_of_the_ttl() {
    let mut cluster = started(3);
    let leader = cluster.leader();
    // They must learn of the other servers while the one that they know still answers.
    let options = format!("24s -e {}", cluster.server(&leader).address());
    let (mut holder, _, mut waiter) = holder_and_waiter(&cluster, &options);
    cluster.server_mut(&leader).kill();
    cluster.leader();
    let others = || cluster.servers().iter().filter(|server| server.is_running());
    others().for_each(|server| server.pause());
    // The stall is what is tested, so it lasts its time; and so does the lease from before it.
    std::thread::sleep(Duration::from_secs(8));
    others().for_each(|server| server.resume());
    std::thread::sleep(Duration::from_secs(12));
    drop(holder.child.stdin.take());
    assert_eq!((holder.wait(), waiter.wait()), (Some(0), Some(0)));
}

#[test]
fn a_longer_outage_ends_the_command_and_the_waiter_follows() {
    let cluster = started(3);
    let (mut holder, _, mut waiter) = holder_and_waiter(&cluster, "4s");
    let leader = cluster.leader();
    let others = || cluster.servers().iter().filter(|server| server.id() != leader);
    others().for_each(|server| server.pause());
    assert_eq!(holder.wait(), Some(12));
    others().for_each(|server| server.resume());
    assert_eq!(waiter.wait(), Some(0));
}

#[test]
fn with_wait_a_contender_may_start_before_the_cluster() {
    let mut cluster = stopped(1);
    cluster.sh("kvctl lock x --timeout 50ms --wait 100ms -- true").expect_text(3, "not started");
    let mut early = cluster.background("kvctl lock x --timeout 1s --wait 1h -- true");
    early.wait_for_text("waiting");
    cluster.start_all();
    assert_eq!(early.wait(), Some(0));
}
