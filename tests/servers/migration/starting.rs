//! What a server finds when it starts: variables that it would ignore, and directories that another
//! process has used or still uses.

use verify::cluster::eventually;

use super::machine::{LIMIT, Machine, gateway, member};

#[test]
fn a_variable_that_would_protect_the_server_is_not_ignored() {
    let (machine, (_, flags)) = (Machine::new(), member("s1"));
    for name in ["KVCTL_TLS_CLIENT_CA", "KVCTL_AUDIT_FILES", "KVCTL_HTTP_ALLOWED_HOST"] {
        machine.etcd(&format!("{name}=x {flags}")).expect_text(1, name);
        machine.kvctl(&format!("{name}=x serve --id s1")).expect_text(2, name);
    }
    machine.kvctl("KVCTL_AUDIT_FILE=x serve --id s1").expect_text(2, "[audit]");
    machine.kvctl("KVCTL_NODE_CLUSTER_EXISTS=true serve --id s1").expect_text(2, "[node]");
    machine.etcd(&format!("ETCD_TRUSTED_CA_FIL=x {flags}")).expect_text(1, "TRUSTED_CA_FILE");
    let links = "KVCTL_HTTP_PORT=x KVCTL_TLS_SERVICE_HOST=x KVCTL_HTTP_PORT_2379_TCP_ADDR=x";
    machine.start(&format!("{links} {flags}")).ready().stop();
}

#[test]
fn a_second_process_on_other_ports_waits_for_the_directory() {
    let (machine, [(peer, flags), (_, other_ports)]) = (Machine::new(), ["s1"; 2].map(member));
    let first = machine.start(&flags).ready();
    machine.kvctl(&format!("-e {peer} --timeout 60s set key value")).expect_code(0);
    machine.etcd(&flags).expect_text(1, "in use");
    let [stopped, second] = [(); 2].map(|()| machine.start(&other_ports));
    for waiting in [&stopped, &second] {
        eventually("the warning", LIMIT, || waiting.has_logged("waiting for it").then_some(()));
    }
    stopped.stop();
    first.stop();
    let _second = second.ready();
    assert_eq!(gateway(&other_ports).get("/v1/kv/key").0, 200);
}

#[test]
fn a_snapshot_is_restored_where_an_empty_server_has_waited() {
    let (machine, [(peer, flags), (absent, _)]) = (Machine::new(), ["s1", "s2"].map(member));
    let kvctl = |line: &str| machine.kvctl(&format!("-e {peer} --timeout 60s {line}"));
    let original = machine.start(&format!("{flags} --data-dir=original")).ready();
    kvctl("set key value").expect_code(0);
    kvctl("snapshot save saved").expect_code(0);
    original.stop();
    let urls =
        format!("--initial-advertise-peer-urls=http://{peer} --initial-cluster=s1=http://{peer}");
    let restore = |data: &str| {
        machine.kvctl(&format!("snapshot restore saved --name s1 --data-dir {data} {urls}"))
    };
    restore("original").expect_text(6, "not empty");
    let copy = machine.path().join("copy/member/kvctl");
    std::fs::create_dir_all(&copy).unwrap();
    std::os::unix::fs::symlink("../../../original/member/kvctl/log", copy.join("log")).unwrap();
    restore("copy").expect_text(6, "not empty");
    for (data, extra) in [("plain", ""), ("linked", "--wal-dir=wal")] {
        let flags = format!("{flags} --data-dir={data} {extra} {urls}");
        let waiting = machine.start(&format!("{flags},s2=http://{absent}"));
        waiting.story("listening");
        restore(data).expect_code(6);
        waiting.stop();
        restore(data).expect_code(0);
        let _restored = machine.start(&flags).ready();
        assert_eq!(kvctl("get key").expect_code(0).stdout, "value\n");
    }
}
