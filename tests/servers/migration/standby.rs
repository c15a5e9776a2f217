//! A learner in a second site takes over, and the old voters return. The steps are those of
//! "Standby with etcd's flags" in `docs/operating/ZONES_AND_TENANTS.md`.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::{Value, json};
use verify::cluster::eventually;
use verify::pki::Ca;

use super::machine::{LIMIT, Machine, Member, gateway, member, member_with_tls};

const WARNING: &str = "another cluster that is also named";

/// The settings of one server.
struct Host {
    name: String,
    url: String,
    flags: String,
}

/// The hosts of both sites.
struct Sites {
    machine: Machine,
    ca: Option<Ca>,
}

impl Sites {
    fn host(&self, name: &str) -> Host {
        let (scheme, (peer, flags)) = match &self.ca {
            Some(ca) => ("https", member_with_tls(&self.machine, ca, name)),
            None => ("http", member(name)),
        };
        Host { name: name.to_owned(), url: format!("{scheme}://{peer}"), flags }
    }

    fn start(&self, host: &Host, flags: &str) -> Member {
        self.machine.start(&format!("{} {flags}", host.flags))
    }

    /// Starts three voters and a learner that has the key `before`.
    fn deploy(&self, [first, second, third, standby]: [&Host; 4]) -> ([Member; 3], Member) {
        let voters = [first, second, third];
        let running = voters.map(|it| self.start(it, &list(&voters))).map(Member::ready);
        self.kvctl(first, "set before 1");
        let learner = self.add(standby, &voters, json!({ "isLearner": true }));
        let get = format!("-e {} get --stale before", gateway(&standby.flags).address);
        eventually("the key", LIMIT, || (self.machine.kvctl(&get).code == Some(0)).then_some(()));
        (running, learner)
    }

    /// Does what `etcdctl member add` does, and starts the server as that command tells.
    fn add(&self, host: &Host, members: &[&Host], mut request: Value) -> Member {
        request["peerURLs"] = json!([host.url]);
        let leader = gateway(&members[0].flags);
        let listed = || {
            let (_, list) = leader.post("/v3/cluster/member/list", &json!({}));
            list["members"].as_array()?.iter().find(|it| it["peerURLs"][0] == host.url).cloned()
        };
        eventually("the addition", LIMIT, || {
            leader.post("/v3/cluster/member/add", &request);
            listed()
        });
        let all = list(&[members, &[host]].concat());
        let started = self.start(host, &format!("{all} --initial-cluster-state=existing")).ready();
        let has_role =
            |it: &Value| it["name"].is_string() && it["isLearner"] == request["isLearner"];
        eventually("the new member's role", LIMIT, || listed().filter(has_role));
        started
    }

    fn move_data_away(&self, host: &Host) {
        let path = |suffix| self.machine.path().join(format!("{}.{suffix}", host.name));
        fs::rename(path("etcd"), path("old")).unwrap();
    }

    fn kvctl(&self, host: &Host, line: &str) -> String {
        let line = format!("-e {} --timeout 60s {line}", gateway(&host.flags).address);
        self.machine.kvctl(&line).expect_code(0).stdout
    }

    /// Whether the server itself warns; `None` if it does not respond in time.
    fn warns(&self, host: &Host) -> Option<bool> {
        let line = format!("-e {} status -o json", gateway(&host.flags).address);
        let run = self.machine.kvctl(&line);
        let status: Value = serde_json::from_str(&run.stdout).ok()?;
        let members = status["members"].as_array()?;
        members.iter().find(|it| it["id"] == host.name && it["reachable"] == true)?;
        let mut reporters = run.stderr.lines().filter_map(|line| line.split_once(WARNING));
        Some(reporters.any(|(servers, _)| servers.contains(&host.name)))
    }

    fn expect_reports(&self, servers: &[(&Host, &Member)]) {
        for (host, member) in servers {
            member.events.wait_for(WARNING, LIMIT, |event| event["kind"] == "other-cluster");
            eventually("the warning", LIMIT, || self.warns(host).filter(|warns| *warns));
        }
    }

    fn expect_no_reports(&self, hosts: &[&Host]) {
        for host in hosts {
            eventually("the end of the warning", LIMIT, || self.warns(host).filter(|warns| !warns));
        }
    }
}

fn list(hosts: &[&Host]) -> String {
    let members = Vec::from_iter(hosts.iter().map(|it| format!("{}={}", it.name, it.url)));
    format!("--initial-cluster={}", members.join(","))
}

fn passes_probe(host: &Host, path: &str) -> Option<()> {
    let mut socket = TcpStream::connect(gateway(&host.flags).address).unwrap();
    write!(socket, "GET {path} HTTP/1.1\r\nHost: test\r\nConnection: close\r\n\r\n").unwrap();
    let mut response = String::new();
    socket.read_to_string(&mut response).unwrap();
    response.starts_with("HTTP/1.1 200").then_some(())
}

fn fail_over_and_return(ca: Option<Ca>) {
    let sites = Sites { machine: Machine::new(), ca };
    let [s1, s2, s3, s4, s5, s6] = &["s1", "s2", "s3", "s4", "s5", "s6"].map(|it| sites.host(it));
    drop(sites.deploy([s1, s2, s3, s4]));
    // Without a member list, the flags name no server of the other site.
    let new = sites.start(s4, "--force-new-cluster").ready();
    sites.kvctl(s4, "set after 1");
    sites.expect_no_reports(&[s4]);

    // One old voter has no quorum, and the next two bring it back.
    let first = sites.start(s1, "");
    sites.expect_reports(&[(s1, &first), (s4, &new)]);
    let [second, third] = [s2, s3].map(|it| sites.start(it, "")).map(Member::ready);
    let grown = [sites.add(s5, &[s4], json!({})), sites.add(s6, &[s4, s5], json!({}))];
    new.stop();
    let new = sites.start(s4, "").ready();
    sites.expect_reports(&[(s1, &first), (s2, &second), (s3, &third), (s4, &new)]);
    for host in [s1, s4] {
        sites.kvctl(host, &format!("set {} 1", host.name));
        for path in ["/livez", "/readyz", "/health"] {
            eventually(path, LIMIT, || passes_probe(host, path));
        }
        assert_ne!(sites.warns(host), Some(false));
        // The old site is also degraded, because it has lost its learner.
        let health = format!("-e {} health", gateway(&host.flags).address);
        eventually("the warning of health", LIMIT, || {
            let text = sites.machine.kvctl(&health).stdout;
            text.contains("warning: another cluster with the same name").then_some(())
        });
        let bundle = sites.kvctl(host, "support-bundle -");
        assert!(bundle.contains("\"kvctl_other_cluster 1\""), "{bundle}");
    }
    assert!(!new.has_logged("cluster ID mismatch"), "scripts would delete the data of s4");

    [first, second, third].into_iter().for_each(Member::stop);
    let (mut members, mut running) = (vec![s4, s5, s6], Vec::from(grown));
    for host in [s1, s2, s3] {
        sites.move_data_away(host);
        running.push(sites.add(host, &members, json!({})));
        members.push(host);
    }
    sites.expect_no_reports(&members);
    let id = gateway(&s4.flags).call("/v3/maintenance/status", &json!({}))["header"].take();
    let remove = json!({ "ID": id["member_id"] });
    eventually("the removal", LIMIT, || {
        gateway(&s1.flags).post("/v3/cluster/member/remove", &remove);
        new.has_logged("permanently removed").then_some(())
    });
    new.exits();
    sites.move_data_away(s4);
    let _standby = sites.add(s4, &[s1, s2, s3, s5, s6], json!({ "isLearner": true }));
    assert_eq!(sites.kvctl(s1, "get --prefix= --keys-only"), "after\nbefore\ns4\n");
    sites.expect_no_reports(&members);
}

#[test]
fn both_sites_report_each_other_until_the_old_voters_have_rejoined() {
    fail_over_and_return(None);
}

#[test]
fn both_sites_report_each_other_with_peer_tls() {
    fail_over_and_return(Some(Ca::new("peers")));
}

#[test]
fn both_sites_report_each_other_if_only_one_can_dial() {
    let sites = Sites { machine: Machine::new(), ca: Some(Ca::new("peers")) };
    let [s1, s2, s3, s4] = &["s1", "s2", "s3", "s4"].map(|it| sites.host(it));
    drop(sites.deploy([s1, s2, s3, s4]));

    // The old voters know neither the new address of the standby nor its certificate.
    let moved = &sites.host("s4");
    let advertise = format!("--initial-advertise-peer-urls={}", moved.url);
    let new = sites.start(moved, &format!("{advertise} --force-new-cluster")).ready();
    let old = sites.start(s1, "");
    sites.expect_reports(&[(s1, &old), (moved, &new)]);
    new.stop();
    sites.expect_no_reports(&[s1]);
    old.stop();

    // Without this file, the standby dials no old voter.
    fs::remove_file(sites.machine.path().join("s4.etcd/member/kvctl/recovered-1/former-members"))
        .unwrap();
    let new = sites.start(s4, &format!("--initial-advertise-peer-urls={}", s4.url));
    let old = sites.start(s1, "");
    sites.expect_reports(&[(s1, &old), (s4, &new)]);
}
