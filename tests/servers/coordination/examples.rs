//! The examples about leases and elections.

use tokio::sync::mpsc::unbounded_channel;

use super::*;

#[path = "../../../crates/kvstore/examples/discovery.rs"]
#[expect(dead_code, reason = "its `main`")]
mod discovery;
#[path = "../../../crates/kvstore/examples/leader.rs"]
#[expect(dead_code, reason = "its `main`")]
mod leader;

const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples");

#[test]
fn a_nightly_job_runs_once_where_a_lock_would_run_it_three_times() {
    let mut cluster = started(1);
    // Midnight may come during the test.
    output(&cluster, "echo 'echo 2030-01-01' >date; chmod +x date");
    let nightly = format!("'{EXAMPLES}/nightly.sh' nightly echo ran");
    assert_eq!(output(&cluster, &format!("{nightly} & {nightly} & wait; {nightly}")), "ran");
    let left = output(&cluster, "kvctl lease show $(kvctl lease list -o value) -o value");
    assert!(left.parse::<u64>().unwrap() > 25 * 3600, "the claim ends before its day: {left}");
    let locked = output(&cluster, "for i in 1 2 3; do kvctl lock x -- echo ran & done; wait");
    assert_eq!(locked, "ran\nran\nran");
    cluster.kill_all();
    cluster.sh(&format!("KVCTL_TIMEOUT=100ms {nightly}")).expect_text(3, "not started");
}

#[test]
fn a_service_is_listed_while_its_check_passes() {
    let cluster = started(1);
    let line = format!("env TTL=2 '{EXAMPLES}/register.sh' web/1 here test ! -e sick");
    let mut script = cluster.background(&line);
    for (change, listed) in [
        ("true", "here"),
        ("touch sick", ""),
        ("rm sick", "here"),
        ("kvctl del --prefix web", "here"),
    ] {
        output(&cluster, change);
        wait_for_output(&cluster, "kvctl get web/1", listed);
    }
    script.signal(Signal::TERM);
    assert_eq!(script.wait(), Some(0));
    cluster.sh("kvctl get web/1").expect_code(4);
}

#[tokio::test]
async fn an_instance_is_found_comes_back_after_it_lost_its_lease_and_goes() {
    let cluster = started(1);
    let [kv, own, follower] = ["s1"; 3].map(|id| cluster.client_at(id));
    let (sender, mut seen) = unbounded_channel();
    tokio::spawn(async move {
        discovery::follow(&follower, |all| sender.send(format!("{all:?}")).unwrap()).await
    });
    let mut expect = async |all| assert_eq!(within(seen.recv()).await.unwrap(), all);
    expect("{}").await;
    let instance = tokio::spawn(async move { discovery::register(&own, "a:1").await });
    expect(r#"{"a:1"}"#).await;
    kv.revoke_lease(kv.list_leases().await.unwrap()[0].id).await.unwrap();
    expect("{}").await;
    expect(r#"{"a:1"}"#).await;
    instance.abort();
    expect("{}").await;
}

#[tokio::test]
async fn workers_never_issue_a_number_twice_though_their_leaders_are_deposed() {
    let cluster = started(1);
    let (kv, (sender, mut issued)) = (cluster.client_at("s1"), unbounded_channel());
    for name in ["a", "b", "c"] {
        let (kv, sender) = (kv.clone(), sender.clone());
        tokio::spawn(async move {
            leader::work(&kv, name, |number| sender.send(number).unwrap()).await
        });
    }
    for number in 1..=4 {
        assert_eq!(within(issued.recv()).await, Some(number));
        let leader = kv.observe("elections/numbers").await.unwrap().changed().await.unwrap();
        if let Some(leader) = leader {
            kv.delete(leader.key).await.unwrap();
        }
    }
}
