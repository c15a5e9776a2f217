//! Membership changes and restores in a cluster with TLS and auth.

use verify::cluster::eventually;

use crate::load::Load;
use crate::manual;
use crate::probe::{Listener, Probe, Tls, log_in};
use crate::site::{ADMIN, LIMIT, Site};

/// The server on a host has the data, and enforces the permissions of the read-only user.
fn expect_member(site: &Site, host: u8) {
    site.wait_until_serving(host);
    let ana = format!("kvctl -e 10.0.0.{host}:10000 --cert certs/ana.crt --key certs/ana.key");
    assert_eq!(site.ok(&format!("{ana} get --stale app/port")), "8081\n");
    site.sh(&format!("{ana} get --stale ready")).expect_code(15);
}

pub(crate) fn members_join_move_and_are_replaced_with_tls_and_auth() {
    let mut site = manual::secured_site();
    let load = Load::tls(&site);

    site.stop(2);
    site.ok("ssh 10.0.0.2 rm -r data");
    site.start(2);
    site.ok("kvctl member replace s2");
    expect_member(&site, 2);

    // s3 moves to host 5 with its data. Its certificate is not enough without the new address in
    // the files of the other servers.
    site.stop(3);
    let moved = site.read(3, "kv.toml").replace(&site.host(3), &site.host(5));
    site.write(ADMIN, "moved.toml", &moved);
    site.write(5, "kv.toml", &moved);
    site.ok("kvctl --config moved.toml cert issue --server s3 --force
             tar -c certs/ca.crt certs/s3.* | ssh 10.0.0.5 tar -x
             mv ../10.0.0.3/data ../10.0.0.5/");
    let s1 = site.events(1);
    site.serve(5, "--id s3");
    s1.expect("tls-rejected", &["update the configuration file of every server"]);
    site.configure(&moved);
    expect_address(&site, "s3", 5);
    expect_member(&site, 5);

    // An empty server on host 3 replaces it.
    site.stop(5);
    site.reconfigure("10.0.0.5", "10.0.0.3");
    site.ok("kvctl cert issue --server s3 --force; tar -c certs/s3.* | ssh 10.0.0.3 tar -x");
    site.start(3);
    site.ok("kvctl member replace s3");
    expect_address(&site, "s3", 3);
    expect_member(&site, 3);

    let add = "kvctl --cert certs/ana.crt --key certs/ana.key member add s4 10.0.0.4:10000";
    site.sh(add).expect_code(15);
    manual::add_member(&mut site);
    expect_member(&site, 4);
    load.finish(&site);
}

/// Waits until `id` is a voter on this host, and nowhere else.
fn expect_address(site: &Site, id: &str, host: u8) {
    eventually(&format!("{id} to be a voter on host {host}"), LIMIT, || {
        let list = site.ok("kvctl member list");
        let is_row = |row: &&str| row.split_whitespace().take(2).any(|cell| cell == id);
        let [row] = list.lines().filter(is_row).collect::<Vec<_>>()[..] else { return None };
        (row.contains(&format!("{}:10000", site.host(host))) && !row.contains("learner"))
            .then_some(())
    });
}

pub(crate) fn a_restore_keeps_users_and_ends_tokens() {
    let mut site = manual::secured_site();
    site.ok("kvctl user add web:correct-horse; kvctl user grant-role web reader");
    let (tls, login) = (Tls::of(&site, "root"), ("web", "correct-horse"));
    let read = |site: &Site, host, token: &str| {
        let mut probe = Probe::open(site, host, Listener::Http1, Some(&tls));
        let response = probe.http("POST /v3/kv/range", Some(token), r#"{"key":"YXBwL3BvcnQ="}"#)?;
        assert_eq!(response["kvs"][0]["value"], "ODA4MQ==");
        Ok::<(), String>(())
    };
    let token = log_in(&site, 1, Some(&tls), login);
    (1..=3).for_each(|host| read(&site, host, &token).unwrap());
    site.sh("kvctl --user web:correct-horse snapshot save denied.snapshot").expect_code(15);
    site.ok("kvctl snapshot save backup.snapshot");
    for host in 1..=3 {
        site.stop(host);
    }

    site.ok("for n in 1 2 3; do ssh 10.0.0.$n rm -r data; done
             tar -c backup.snapshot | ssh 10.0.0.1 tar -x
             ssh 10.0.0.1 kvctl snapshot restore backup.snapshot --data data/s1 --id s1 \
                 --cert certs/s1.crt --key certs/s1.key");
    site.start(1);
    site.serve(2, "--id s2 --join 10.0.0.1:10000");
    site.ok("kvctl member add s2");
    for host in 1..=2 {
        expect_member(&site, host);
        let refusal = read(&site, host, &token).unwrap_err();
        assert!(refusal.contains("invalid auth token"), "{refusal}");
        read(&site, host, &log_in(&site, host, Some(&tls), login)).unwrap();
    }
    site.sh("kvctl --user web:correct-horse set app/port 1").expect_code(15);
}
