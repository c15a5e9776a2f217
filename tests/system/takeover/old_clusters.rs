//! Clusters with a past, on which etcd restarts. The interop suite `lives` generates many more.

use verify::pki::{Ca, client, server};

use super::*;

pub(super) fn alarm() {
    let mut site = Site::new(2);
    site.extra[0] = format!("--initial-cluster m0=http://{}", site.addresses[0][0]);
    site.extra[1] = "--initial-cluster-state existing".to_owned();
    let mut server = site.start("etcd", 0);
    let written = site.put(0, "value");
    let add = json!({"peerURLs": [format!("http://{}", site.addresses[1][0])], "isLearner": true});
    site.call(0, "/v3/cluster/member/add", &add);
    let alarm = json!({"action": "ACTIVATE", "alarm": "NOSPACE", "memberID": written["member_id"]});
    site.call(0, "/v3/maintenance/alarm", &alarm);
    let gateway = Gateway { address: site.addresses[0][1] };
    assert_ne!(gateway.post("/v3/kv/put", &json!({"key": base64("key")})).0, 200);
    let list = || site.call(0, "/v3/cluster/member/list", &json!({}))["members"].take();
    let before = list();

    end(&mut server, Signal::KILL);
    server = site.start("kvctl etcd", 0);
    server.wait_for_text("the NOSPACE alarm ends");
    server.wait_for_text("ready to serve");
    assert_eq!(site.expect(0, &Value::Null, "value")["revision"], written["revision"]);
    assert_eq!(list(), before);
    site.put(0, "later");
    let learner = site.start("kvctl etcd", 1);
    learner.wait_for_text("ready to serve");
    site.expect(1, &Value::Null, "later");
}

pub(super) fn relay() {
    let mut site = Site::new(3);
    for (extra, [_, plaintext]) in site.extra.iter_mut().zip(&site.addresses) {
        let secure = free_addresses(1)[0];
        *extra = format!(
            "--auto-tls --listen-client-urls https://{secure},http://{plaintext} \
             --advertise-client-urls https://{secure}"
        );
    }
    let mut members = site.start_etcd();
    (0..3).for_each(|member| drop(site.put(member, "value")));
    end(&mut members[0], Signal::TERM);
    members[0] = site.start("kvctl etcd", 0);
    members[0].wait_for_text("are relayed");
    site.expect(0, &site.put(0, "relayed")["revision"], "relayed");
}

/// Without its peer flags, a restore records `http://localhost:2380`.
pub(super) fn restored() {
    let mut site = Site::new(1);
    let [peer, client] = site.addresses[0];
    let mut server = site.start("etcd", 0);
    site.put(0, "value");
    site.sh(&format!("etcdctl --endpoints {client} snapshot save back.db")).expect_code(0);
    end(&mut server, Signal::KILL);
    site.sh("rm -r m0 && etcdctl snapshot restore back.db --data-dir m0").expect_code(0);
    site.extra[0] = format!(
        "--peer-auto-tls --listen-peer-urls https://{peer} --initial-advertise-peer-urls \
         https://{peer} --initial-cluster m0=https://{peer}"
    );
    for (old, new) in [("value", "later"), ("later", "last")] {
        server = site.start("kvctl etcd", 0);
        server.wait_for_text("ready to serve");
        site.expect(0, &Value::Null, old);
        site.put(0, new);
        end(&mut server, Signal::TERM);
    }
}

/// With auth, the common name of the relay's certificate would be the login of every client.
pub(super) fn relay_with_auth() {
    let mut site = Site::new(3);
    let ca = Ca::new("ca");
    fs::write(site.path("ca.pem"), &ca.root).unwrap();
    for member in 0..3 {
        let (plaintext, secure) = (site.addresses[member][1], free_addresses(1)[0]);
        let mut names = server(&secure.ip().to_string());
        names.distinguished_name = client("root").distinguished_name;
        let pair = ca.issue(names);
        fs::write(site.path(&format!("{member}.pem")), pair.cert).unwrap();
        fs::write(site.path(&format!("{member}.key")), pair.key).unwrap();
        site.extra[member] = format!(
            "--cert-file {member}.pem --key-file {member}.key --trusted-ca-file ca.pem \
             --client-cert-auth --advertise-client-urls https://{secure} \
             --listen-client-urls https://{secure},http://{plaintext}"
        );
    }
    let mut members = site.start_etcd();
    (0..3).for_each(|member| drop(site.put(member, "value")));
    end(&mut members[0], Signal::TERM);
    members[0] = site.start("kvctl etcd", 0);
    members[0].wait_for_text("are relayed");
    let etcdctl = |member: usize, line| {
        site.sh(&format!("etcdctl --endpoints {} {line}", site.addresses[member][1]))
    };
    assert!(etcdctl(0, "get key").expect_code(0).stdout.contains("value"));
    for line in ["user add root:secret", "user grant-role root root", "auth enable"] {
        etcdctl(1, line).expect_code(0);
    }
    assert_ne!(etcdctl(0, "get key --command-timeout 1s").code, Some(0));
}

pub(super) fn voter_that_never_started() {
    let mut site = Site::new(1);
    let mut server = site.start("etcd", 0);
    site.put(0, "value");
    let add = json!({"peerURLs": [format!("http://{}", free_addresses(1)[0])]});
    site.call(0, "/v3/cluster/member/add", &add);
    end(&mut server, Signal::KILL);
    let refusal = site.run("kvctl etcd --check", 0);
    assert!(refusal.stderr.contains("add --force-new-cluster"), "{}", refusal.stderr);
    site.extra[0] = "--force-new-cluster".to_owned();
    server = site.start("kvctl etcd", 0);
    server.wait_for_text("ready to serve");
    site.expect(0, &Value::Null, "value");
}
