//! Under a fence, each command that is not a write of keys either checks it or is refused.

use kvstore::blocking::Wait;
use kvstore::{Client, ErrorKind, Revision};

use super::*;

/// Creates a key with a history and a lease, and returns the lease.
fn prepare(cluster: &Cluster) -> String {
    let id = output(cluster, "kvctl lease grant 1h -o value");
    output(cluster, &format!("kvctl set a 1 && kvctl set a 2 --lease {id}"));
    id
}

fn assert_intact(cluster: &Cluster) {
    assert_eq!(output(cluster, "kvctl get a --rev 2 && kvctl get a"), "1\n2");
}

#[test]
fn a_lost_lock_fences_a_revoke_and_a_compaction() {
    let cluster = started(1);
    let id = prepare(&cluster);
    let stale = output(&cluster, "kvctl lock x -- printenv KVCTL_FENCE");
    let commands = [format!("lease revoke {id}"), "compact 3 --yes".to_owned()];
    for command in &commands {
        for line in [
            format!("KVCTL_FENCE={stale} kvctl {command}"),
            format!("kvctl lock y -- kvctl {command} --fence {stale}"),
        ] {
            cluster.sh(&line).expect_text(12, "no longer held");
        }
    }
    assert_intact(&cluster);
    for command in &commands {
        output(&cluster, &format!("kvctl lock x -- kvctl {command}"));
    }
    cluster.sh("kvctl get a").expect_code(4);
    cluster.sh("kvctl get a --rev 2").expect_code(13);
    cluster.sh(&format!("kvctl lock x -- kvctl lease revoke {id}")).expect_text(4, "no lease");
    output(&cluster, &format!("KVCTL_FENCE={stale} kvctl compact 4 --yes --no-fence"));
}

#[test]
fn below_level_6_a_fenced_revoke_or_compaction_is_refused() {
    let mut cluster = stopped(1);
    cluster.server_mut("s1").hold_level(Some(5));
    cluster.start_all();
    let id = prepare(&cluster);
    for command in [&format!("lease revoke {id}"), "compact 3 --yes"] {
        cluster.sh(&format!("kvctl lock x -- kvctl {command}")).expect_text(6, "feature level 6");
    }
    assert_intact(&cluster);
    output(
        &cluster,
        &format!("kvctl lock x -- kvctl lock y -- kvctl lease revoke {id} --no-fence"),
    );
}

#[test]
fn changes_that_cannot_be_fenced_are_refused() {
    let cluster = started(2);
    output(&cluster, "kvctl user add ana:x && kvctl role add r && kvctl quota set a/ --keys 1");
    let state = "kvctl user list && kvctl role list && kvctl quota list -o json && \
                 kvctl member list -o json | grep -o voter";
    let before = output(&cluster, state);
    for command in [
        "user delete ana",
        "user passwd ana:y",
        "role delete r",
        "auth disable",
        "quota remove a/",
        "member remove s2",
        "bench put --clean",
    ] {
        let line = format!("kvctl lock x -- kvctl {command} --yes");
        cluster.sh(&line).expect_text(2, "cannot be fenced");
    }
    assert_eq!(output(&cluster, &format!("kvctl lock x -- sh -c '{state}'")), before);
    output(&cluster, "kvctl lock x -- env -u KVCTL_FENCE kvctl user delete ana --yes");
}

#[test]
fn a_client_whose_lock_is_lost_revokes_only_the_leases_that_it_has_granted() {
    let cluster = started(1);
    let id = prepare(&cluster).parse().unwrap();
    let kv = Client::connect(cluster.server("s1").address().to_string()).unwrap();
    let lock = kv.lock("x").wait().unwrap();
    let fenced = lock.client().clone();
    let own = fenced.lease(Duration::from_hours(1)).wait().unwrap();
    let adopted = fenced.keep_alive(id).wait().unwrap();
    lock.release().wait().unwrap();
    let errors = [
        fenced.revoke_lease(id).wait().unwrap_err(),
        adopted.revoke().wait().unwrap_err(),
        fenced.compact(Revision(3)).wait().unwrap_err(),
    ];
    assert_eq!(errors.map(|error| error.kind()), [ErrorKind::LeaseLost; 3]);
    assert_eq!(fenced.auth().add_role("r").wait().unwrap_err().kind(), ErrorKind::Usage);
    own.revoke().wait().unwrap();
    assert_eq!(Vec::from_iter(kv.list_leases().wait().unwrap().iter().map(|it| it.id)), [id]);
    assert_intact(&cluster);
}
