//! kvctl takes over the data directories of the `etcd` in `PATH`. The interop suites `takeover` and
//! `round-trip` add load, crashes and other versions.

mod links;
mod mounted;
mod old_clusters;
mod values;
mod way_back;

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddrV4, TcpListener};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU16;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use prost::Message;
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;
use verify::cluster::{
    Background, Run, clean_command, eventually, free_addresses, run, shell_command,
};
use verify::http::{Gateway, base64};
use verify::mount::{Mount, cannot_mount};
use verify::trials::{Trial, missing, trial};

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const LIMIT: Duration = Duration::from_secs(60);
const UNCHANGED: &str = "etcd's files are unchanged";
/// kvctl as on a file system without `RENAME_EXCHANGE`. With `-D`, it stays the child process.
const WITHOUT_EXCHANGE: &str = "strace -D -f -qq -o /dev/null -e trace=renameat2 \
                                -e inject=renameat2:error=EINVAL kvctl etcd";

pub(crate) fn trials() -> Vec<Trial> {
    let missing = missing(&["etcd"]);
    let etcd = missing.as_deref();
    let no_etcdctl = verify::trials::missing(&["etcd", "etcdctl"]);
    let no_strace = verify::trials::missing(&["etcd", "strace"]);
    let no_v2_api = etcd.or_else(|| (!has_v2_api()).then_some("needs etcd 3.4 or 3.5"));
    vec![
        trial("takeover::a_rollout_keeps_the_history_and_the_ids", etcd, rollout),
        trial("takeover::damage_is_refused_and_etcd_still_starts", etcd, damage),
        trial("takeover::half_of_the_voters_are_ready_for_the_next", etcd, tie),
        trial("takeover::readiness_follows_the_health_of_etcd", etcd, readiness),
        trial("takeover::a_full_disk_is_refused", etcd.or(cannot_mount()), full_disk),
        trial("takeover::a_fence_that_never_served_can_be_removed", etcd, || unfence("kvctl etcd")),
        trial("takeover::a_fence_without_an_exchange_can_be_removed", no_strace.as_deref(), || {
            unfence(WITHOUT_EXCHANGE);
        }),
        trial("takeover::a_file_system_needs_no_exchange", no_strace.as_deref(), no_exchange),
        trial("takeover::snap_may_be_a_mount", etcd.or(cannot_mount()), mounted::snap),
        trial("takeover::a_restore_keeps_the_term", no_etcdctl.as_deref(), way_back::term),
        trial("takeover::the_log_stays_in_its_wal_dir", etcd.or(cannot_mount()), wal_dir),
        trial("takeover::a_snapshot_that_was_not_installed_is_used", etcd, received_snapshot),
        trial(
            "takeover::a_quorum_needs_started_voters",
            etcd,
            old_clusters::voter_that_never_started,
        ),
        trial("takeover::a_learner_stays_a_learner", etcd, learner),
        trial("takeover::history_beyond_the_quota_causes_a_warning", etcd, long_history),
        trial("takeover::v2_keys_are_refused_until_they_are_deleted", no_v2_api, v2_keys),
        trial("takeover::different_restores_are_not_mixed", no_etcdctl.as_deref(), restores),
        trial("takeover::a_stale_or_damaged_preparation_is_only_a_cache", etcd, values::prepared),
        trial("takeover::members_send_only_the_values_that_others_lack", etcd, values::shared),
        trial(
            "takeover::an_alarm_and_an_absent_learner_are_no_obstacle",
            etcd,
            old_clusters::alarm,
        ),
        trial("takeover::a_plaintext_client_is_relayed_with_tls", etcd, old_clusters::relay),
        trial(
            "takeover::a_relay_lends_no_certificate_with_auth",
            no_etcdctl.as_deref(),
            old_clusters::relay_with_auth,
        ),
        trial(
            "takeover::a_restore_keeps_no_peer_url",
            no_etcdctl.as_deref(),
            old_clusters::restored,
        ),
        trial("takeover::a_stopped_member_returns_to_etcd", no_etcdctl.as_deref(), way_back::run),
        trial("takeover::the_printed_way_back_works", no_etcdctl.as_deref(), way_back::as_printed),
        trial("takeover::an_http_proxy_is_refused", etcd, links::http_proxy),
        trial("takeover::a_certificate_that_names_no_member_is_refused", etcd, links::certificate),
        trial("takeover::peer_urls_may_mix_schemes", etcd, links::mixed_schemes),
        trial("takeover::no_fence_without_peer_connections", etcd, links::unconnected_majority),
        trial("takeover::a_member_that_only_dials_joins", etcd, links::member_that_only_dials),
        trial("takeover::a_member_that_cannot_dial_joins", etcd, links::member_that_cannot_dial),
    ]
}

fn has_v2_api() -> bool {
    let version = run(clean_command("etcd"), &["--version"], b"").stdout;
    ["3.4.", "3.5."].iter().any(|it| version.contains(&format!("etcd Version: {it}")))
}

/// The directories and addresses of a cluster whose members are called `m0`, `m1` and so on.
struct Site {
    directory: TempDir,
    /// The peer address and the client address of each member.
    addresses: Vec<[SocketAddrV4; 2]>,
    /// Further flags of each member, which override the usual ones.
    extra: Vec<String>,
}

impl Site {
    fn new(size: usize) -> Site {
        let addresses = Vec::from_iter((0..size).map(|_| free_addresses(2).try_into().unwrap()));
        Site {
            directory: tempfile::tempdir().unwrap(),
            addresses,
            extra: vec![String::new(); size],
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn flags(&self, member: usize) -> String {
        let peers = self.addresses.iter().enumerate();
        let peers = Vec::from_iter(peers.map(|(n, [peer, _])| format!("m{n}=http://{peer}")));
        let ([peer, client], peers) = (self.addresses[member], peers.join(","));
        format!(
            "--name m{member} --data-dir m{member} --initial-cluster {peers} \
             --listen-peer-urls http://{peer} --initial-advertise-peer-urls http://{peer} \
             --listen-client-urls http://{client} --advertise-client-urls http://{client} {}",
            self.extra[member]
        )
    }

    fn start(&self, program: &str, member: usize) -> Background {
        let line = format!("{program} {}", self.flags(member));
        Background::start(KVCTL, self.directory.path(), &line)
    }

    fn run(&self, program: &str, member: usize) -> Run {
        self.sh(&format!("{program} {}", self.flags(member)))
    }

    fn sh(&self, line: &str) -> Run {
        run::<&str>(shell_command(KVCTL, self.directory.path(), line), &[], b"")
    }

    /// Repeats a request until it succeeds.
    fn call(&self, member: usize, path: &str, request: &Value) -> Value {
        let gateway = Gateway { address: self.addresses[member][1] };
        eventually(path, LIMIT, || {
            std::net::TcpStream::connect(gateway.address).ok()?;
            let (status, response) = gateway.post(path, request);
            (status == 200).then_some(response)
        })
    }

    /// Returns the header of the response.
    fn put(&self, member: usize, value: &str) -> Value {
        let request = json!({"key": base64("key"), "value": base64(value)});
        self.call(member, "/v3/kv/put", &request)["header"].take()
    }

    fn expect(&self, member: usize, revision: &Value, value: &str) -> Value {
        let request = json!({"key": base64("key"), "revision": revision});
        let mut response = self.call(member, "/v3/kv/range", &request);
        assert_eq!(response["kvs"][0]["value"], base64(value));
        response["header"].take()
    }

    /// Starts etcd on all members, and waits until each has published its name.
    fn start_etcd(&self) -> Vec<Background> {
        let members = Vec::from_iter((0..self.addresses.len()).map(|n| self.start("etcd", n)));
        members.iter().for_each(|it| drop(it.wait_for_text("ready to serve client requests")));
        members
    }

    fn segment(&self) -> PathBuf {
        self.path("m0/member/wal/0000000000000000-0000000000000000.wal")
    }
}

fn end(member: &mut Background, signal: Signal) {
    member.signal(signal);
    member.wait();
}

fn rollout() {
    let site = Site::new(3);
    let mut members = site.start_etcd();
    let first = site.put(2, "first");
    site.call(2, "/v3/kv/range", &json!({"key": base64("key")}));
    eventually("the check to pass", LIMIT, || {
        site.run("kvctl etcd --check", 0).stdout.contains("kvctl can take over").then_some(())
    });
    site.run("kvctl etcd", 0).expect_text(1, "in use by etcd");

    // A minority relays its clients, and can return.
    for program in ["kvctl etcd", "etcd", "kvctl etcd"] {
        end(&mut members[0], Signal::TERM);
        members[0] = site.start(program, 0);
        members[0].wait_for_text(if program == "etcd" { "ready to serve" } else { "are relayed" });
        site.expect(0, &site.put(0, program)["revision"], program);
    }

    // Bitnami's script waits for this line, and then restarts the member.
    members[0].wait_for_text("established TCP streaming connection");

    let last = site.put(1, "last");
    end(&mut members[1], Signal::KILL);
    members[1] = site.start("kvctl etcd", 1);
    members[0].wait_for_text("ready to serve");
    members[1].wait_for_text("ready to serve");
    let number = |header: &Value| header["revision"].as_str().unwrap().parse::<u64>().unwrap();
    assert_eq!(number(&site.expect(0, &Value::Null, "last")), number(&last));
    site.put(0, "later");

    // The first leader of the last member needs its vote.
    members.iter_mut().for_each(|member| end(member, Signal::KILL));
    members[0] = site.start("kvctl etcd", 0);
    // The invalid variable ends the last member after its takeover, before it receives the state.
    members[0].wait_for_text("listening");
    site.run("env KVCTL_IO_THREADS=x kvctl etcd", 2).expect_text(1, "continues after its entry");
    site.run("kvctl etcd --force-new-cluster", 2).expect_text(1, "has not received the data");
    members[2] = site.start("kvctl etcd", 2);
    members[2].wait_for_text("ready to serve");
    site.expect(2, &Value::Null, "later");
    let header = site.expect(2, &first["revision"], "first");
    assert!(["cluster_id", "member_id"].iter().all(|id| header[id] == first[id]), "{header}");

    members[1] = site.start("kvctl etcd", 1);
    let save = format!("kvctl -e {} snapshot save back.db --format etcd", site.addresses[2][0]);
    let status = format!("kvctl -e {} status | grep m2/member/etcd", site.addresses[2][0]);
    let line = format!("{save} && {status} && kvctl snapshot show back.db");
    let shown = site.sh(&line);
    assert!(shown.expect_code(0).stdout.contains("later"));

    end(&mut members[0], Signal::TERM);
    assert_ne!(site.run("etcd", 0).code, Some(0));
    site.run("kvctl etcd --unfence", 0).expect_text(1, "has finished");
    fs::remove_dir_all(site.path("m0/member/etcd")).unwrap();
    members[0] = site.start("kvctl etcd", 0);
    site.expect(0, &Value::Null, "later");
}

fn tie() {
    let site = Site::new(2);
    let mut members = site.start_etcd();
    site.put(0, "value");
    let check = || Some(site.run("kvctl etcd --check", 0)).filter(|it| it.code == Some(0));
    assert!(eventually("the check to pass", LIMIT, check).stdout.contains("1 of its 2 voters"));
    let probes = Gateway { address: free_addresses(1)[0] };
    end(&mut members[0], Signal::KILL);
    members[0] =
        site.start(&format!("kvctl etcd --listen-metrics-urls http://{}", probes.address), 0);
    members[0].wait_for_text("etcd has no quorum");
    probes.wait_until_healthy();
    end(&mut members[1], Signal::KILL);
    members[1] = site.start("kvctl etcd", 1);
    members[1].wait_for_text("ready to serve");
    site.expect(1, &Value::Null, "value");
}

/// Responds at a peer address like etcd 3.5 or later, with `status` to a linearizable read.
fn imitate_etcd(address: SocketAddrV4, cluster: u64, status: Arc<AtomicU16>) {
    let listener = TcpListener::bind(address).unwrap();
    std::thread::spawn(move || {
        for mut socket in listener.incoming().flatten() {
            let lines = BufReader::new(&socket).lines().map_while(Result::ok);
            let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
            let status = match head.first().and_then(|line| line.split(' ').nth(1)) {
                Some("/members") => 200,
                Some("/downgrade/enabled") => status.load(Relaxed),
                _ => 404,
            };
            let headers = format!("x-etcd-cluster-id: {cluster:x}\r\ncontent-length: 0");
            let _ = write!(socket, "HTTP/1.1 {status} X\r\n{headers}\r\n\r\n");
        }
    });
}

fn readiness() {
    let site = Site::new(3);
    let mut members = site.start_etcd();
    let cluster = site.put(0, "value")["cluster_id"].as_str().unwrap().parse().unwrap();
    eventually("the check to pass", LIMIT, || {
        (site.run("kvctl etcd --check", 0).code == Some(0)).then_some(())
    });
    members.iter_mut().for_each(|member| end(member, Signal::KILL));
    let status = Arc::new(AtomicU16::new(500));
    (1..3).for_each(|it| imitate_etcd(site.addresses[it][0], cluster, Arc::clone(&status)));
    let probes = Gateway { address: free_addresses(1)[0] };
    let line = format!("kvctl etcd --listen-metrics-urls http://{}", probes.address);
    let waiting = site.start(&line, 0);
    waiting.wait_for_text("etcd has no quorum");
    assert_eq!(probes.get("/readyz").0, 503);
    status.store(200, Relaxed);
    probes.wait_until_healthy();
}

/// A record of etcd's log.
#[derive(Message)]
struct Record {
    #[prost(int64, tag = "1")]
    kind: i64,
    #[prost(uint32, tag = "2")]
    checksum: u32,
    #[prost(bytes = "vec", tag = "3")]
    data: Vec<u8>,
}

#[derive(Message)]
struct Entry {
    #[prost(uint64, tag = "2")]
    term: u64,
    #[prost(uint64, tag = "3")]
    index: u64,
    #[prost(bytes = "vec", tag = "4")]
    data: Vec<u8>,
}

/// Appends a request with the field 99, which no release of etcd has.
fn append_unknown_entry(segment: &[u8], file: &File) {
    const ENTRY: i64 = 2;
    let (mut offset, mut checksum, mut last) = (0, 0, Entry::default());
    while let bytes @ 1.. = u32::from_le_bytes(segment[offset..][..4].try_into().unwrap()) {
        let record = Record::decode(&segment[offset + 8..][..bytes as usize]).unwrap();
        if record.kind == ENTRY {
            last = Entry::decode(&record.data[..]).unwrap();
        }
        (offset, checksum) = (offset + 8 + bytes.next_multiple_of(8) as usize, record.checksum);
    }
    let data = Entry { index: last.index + 1, data: vec![0x9a, 0x06, 0], ..last }.encode_to_vec();
    let checksum = crc32c::crc32c_append(checksum, &data);
    let record = Record { kind: ENTRY, checksum, data }.encode_to_vec();
    let bytes = record.len() as u64;
    let frame = (0x80 | (bytes.next_multiple_of(8) - bytes)) << 56 | bytes;
    file.write_all_at(&[&frame.to_le_bytes()[..], &record].concat(), offset as u64).unwrap();
}

fn damage() {
    let site = Site::new(1);
    let mut etcd = site.start_etcd();
    site.put(0, "value");
    end(&mut etcd[0], Signal::TERM);
    let database = site.path("m0/member/snap/db");
    let refuses = |path: &PathBuf, damage: &dyn Fn(&File), text| {
        let original = fs::read(path).unwrap();
        damage(&File::options().write(true).open(path).unwrap());
        let damaged = fs::read(path).unwrap();
        site.run("kvctl etcd --check", 0).expect_text(1, text);
        site.run("kvctl etcd", 0).expect_text(1, text).expect_text(1, UNCHANGED);
        assert!(fs::read(path).unwrap() == damaged && site.path("m0/member/snap").is_dir());
        fs::write(path, original).unwrap();
    };
    refuses(&site.segment(), &|it| it.write_all_at(b"x", 40).unwrap(), "0.wal");
    refuses(&database, &|it| it.set_len(9000).unwrap(), "snap/db");
    let segment = fs::read(site.segment()).unwrap();
    refuses(&site.segment(), &|it| append_unknown_entry(&segment, it), "cannot be replayed");
    let _etcd = site.start_etcd();
    site.expect(0, &Value::Null, "value");
}

/// The database never has v2 keys. They are in the log, or in a snapshot file.
fn v2_keys() {
    let mut site = Site::new(1);
    site.extra[0] = "--enable-v2".to_owned();
    let gateway = Gateway { address: site.addresses[0][1] };
    let v2 = |method: &str, path: &str| {
        let (status, body) = gateway.send(method, &format!("/v2/keys{path}"), "", "").finish();
        assert!(matches!(status, 200 | 201), "{method} {path}: {body}");
    };
    let expect_refusal = |keys: &str| {
        let text = format!("keys of the v2 API, which kvctl does not serve: {keys};");
        site.run("kvctl etcd --check", 0).expect_text(1, &text);
        site.run("kvctl etcd", 0).expect_text(1, &text).expect_text(1, UNCHANGED);
    };
    let start_etcd = |program: &str| {
        let etcd = site.start(program, 0);
        etcd.wait_for_text("ready to serve client requests");
        etcd
    };
    let mut etcd = start_etcd("etcd");
    v2("PUT", "/app/a?value=1");
    v2("POST", "/queue?value=1");
    site.put(0, "value");
    site.run("kvctl etcd --check", 0).expect_text(1, "/app, /queue");
    end(&mut etcd, Signal::TERM);
    expect_refusal("/app, /queue");

    etcd = start_etcd("etcd --snapshot-count 1");
    etcd.wait_for_text("saved snapshot");
    end(&mut etcd, Signal::TERM);
    etcd = start_etcd("etcd");
    v2("DELETE", "/queue?recursive=true");
    site.put(0, "value");
    end(&mut etcd, Signal::TERM);
    expect_refusal("/app");

    // No write of the v3 API follows these, so the database does not cover them.
    etcd = start_etcd("etcd");
    v2("PUT", "/late?value=1");
    v2("DELETE", "/late?prevValue=1");
    v2("DELETE", "/app/a");
    end(&mut etcd, Signal::KILL);
    site.run("kvctl etcd --check", 0).expect_code(0);
    let _kvctl = start_etcd("kvctl etcd");
    site.expect(0, &Value::Null, "value");
}

fn full_disk() {
    let site = Site::new(1);
    let disk = Mount::of_size(&site.path("m0"), "400m");
    let mut etcd = site.start_etcd();
    site.put(0, "value");
    end(&mut etcd[0], Signal::KILL);
    disk.fill();
    site.run("kvctl etcd", 0).expect_text(1, "free disk space").expect_text(1, UNCHANGED);
    disk.clear();
    let _etcd = site.start_etcd();
    site.expect(0, &Value::Null, "value");
}

fn unfence(kvctl: &str) {
    let site = Site::new(3);
    let mut members = site.start_etcd();
    site.put(0, "value");
    // With equal logs, the member with the lowest ID is the candidate.
    let id = |member| site.expect(member, &Value::Null, "value")["member_id"].take();
    let mut order = [0, 1, 2];
    order.sort_by_cached_key(|member| id(*member).as_str().unwrap().parse::<u64>().unwrap());
    members.iter_mut().for_each(|member| end(member, Signal::KILL));
    // The other one cannot store its promise, so the candidate is fenced and cannot finish.
    let mut waiting = site.start("kvctl etcd", order[1]);
    waiting.wait_for_text("etcd has no quorum");
    let obstacle = site.path(&format!("m{}/member/etcd", order[1]));
    fs::write(&obstacle, "").unwrap();
    let mut first = site.start(kvctl, order[0]);
    waiting.wait();
    fs::remove_file(obstacle).unwrap();
    end(&mut first, Signal::TERM);

    for member in 0..3 {
        let is_fenced = site.path(&format!("m{member}/member/etcd/snap/db")).is_file();
        let done = site.run(&format!("{kvctl} --unfence"), member).expect_code(0);
        assert_eq!(done.stdout.contains("belongs to etcd again"), is_fenced);
    }
    let _etcd = site.start_etcd();
    site.expect(0, &Value::Null, "value");
}

fn no_exchange() {
    let mut site = Site::new(1);
    site.extra[0] = "--snapshot-count 1".to_owned();
    let mut server = site.start("etcd", 0);
    site.put(0, "first");
    server.wait_for_text("saved snapshot");
    site.run(&format!("{WITHOUT_EXCHANGE} --check"), 0).expect_code(0);
    let no_links = WITHOUT_EXCHANGE.replace("renameat2", "renameat2,linkat");
    site.run(&format!("{no_links} --check"), 0).expect_text(1, "exchange or link files");
    end(&mut server, Signal::KILL);

    // A crash before the last step of the fence lets etcd continue.
    let line = "cd m0/member && mkdir etcd && cp -r snap etcd && touch snap/README.kvctl";
    site.sh(line).expect_code(0);
    server = site.start("etcd", 0);
    site.put(0, "value");
    for (old, new) in [("value", "later"), ("later", "last")] {
        end(&mut server, Signal::KILL);
        server = site.start(WITHOUT_EXCHANGE, 0);
        server.wait_for_text("ready to serve");
        site.expect(0, &Value::Null, old);
        site.put(0, new);
    }
    end(&mut server, Signal::KILL);
    assert_eq!(site.sh("LC_ALL=C ls m0/member/snap").stdout, "README.kvctl\ndb\n");
    site.run("etcd", 0).expect_text(2, "member/snap/db");
}

fn wal_dir() {
    let mut site = Site::new(1);
    site.extra[0] = "--wal-dir disk/wal".to_owned();
    let disk = Mount::of_size(&site.path("disk"), "600m");
    let mut etcd = site.start_etcd();
    site.put(0, "value");
    end(&mut etcd[0], Signal::KILL);
    disk.fill();
    site.run("kvctl etcd", 0).expect_text(1, "space in --wal-dir").expect_text(1, UNCHANGED);
    disk.clear();
    for (old, new) in [("value", "later"), ("later", "last")] {
        let mut server = site.start("kvctl etcd", 0);
        server.wait_for_text("ready to serve");
        site.expect(0, &Value::Null, old);
        site.put(0, new);
        end(&mut server, Signal::KILL);
    }
    site.sh("ls disk/wal/etcd/*.wal && ! find m0 -name '0*.wal' | grep .").expect_code(0);

    let server = site.start("kvctl etcd", 0);
    server.wait_for_text("ready to serve");
    let status = format!("kvctl -e {} status -o json --timeout 30s", site.addresses[0][1]);
    for directory in ["m0/member/etcd", "disk/wal/etcd"] {
        site.sh(&status).expect_output(directory);
        site.sh(&format!("rm -r {directory}")).expect_code(0);
    }
    assert!(!site.sh(&status).expect_code(0).stdout.contains("etcd_files"));
}

/// A follower stores the leader's database as `INDEX.snap.db`, and acknowledges it before it
/// replaces its own.
fn received_snapshot() {
    let mut site = Site::new(1);
    site.extra[0] = "--snapshot-count 5".to_owned();
    let mut etcd = site.start_etcd();
    end(&mut etcd[0], Signal::TERM);
    site.sh("cp m0/member/snap/db old.db").expect_code(0);
    let mut etcd = site.start_etcd();
    eventually("a snapshot", LIMIT, || {
        site.put(0, "early");
        (site.sh("ls m0/member/snap/*.snap").code == Some(0)).then_some(())
    });
    let last = site.put(0, "last");
    end(&mut etcd[0], Signal::TERM);
    let line = "cd m0/member/snap && newest=$(ls *.snap | tail -n 1) && mv db ${newest#*-}.db && \
                mv ../../../old.db db";
    site.sh(line).expect_code(0);
    let server = site.start("kvctl etcd", 0);
    server.wait_for_text("ready to serve");
    assert_eq!(site.expect(0, &Value::Null, "last")["revision"], last["revision"]);
}

fn learner() {
    let mut site = Site::new(2);
    site.extra[0] = format!("--initial-cluster m0=http://{}", site.addresses[0][0]);
    site.extra[1] = "--initial-cluster-state existing".to_owned();
    let mut members = vec![site.start("etcd", 0)];
    site.put(0, "value");
    let add = json!({"peerURLs": [format!("http://{}", site.addresses[1][0])], "isLearner": true});
    site.call(0, "/v3/cluster/member/add", &add);
    members.push(site.start("etcd", 1));
    members[1].wait_for_text("ready to serve client requests");
    let list = || site.call(0, "/v3/cluster/member/list", &json!({}))["members"].take();
    let before = eventually("the learner's name", LIMIT, || {
        Some(list()).filter(|it| it.to_string().contains("\"m1\""))
    });
    for member in [1, 0] {
        end(&mut members[member], Signal::TERM);
        members[member] = site.start("kvctl etcd", member);
    }
    members.iter().for_each(|member| drop(member.wait_for_text("ready to serve")));
    site.expect(1, &Value::Null, "value");
    assert_eq!(list(), before);
}

fn long_history() {
    let mut site = Site::new(1);
    let mut etcd = site.start_etcd();
    for _ in 0..20 {
        site.put(0, &"x".repeat(1 << 20));
    }
    end(&mut etcd[0], Signal::TERM);
    assert!(!site.run("kvctl etcd --check", 0).expect_code(0).stdout.contains("quota"));
    site.extra[0] = format!("--quota-backend-bytes {}", 16 << 20);
    let checked = site.run("kvctl etcd --check", 0).expect_code(0);
    assert!(checked.stdout.contains("the history may exceed the quota"), "{}", checked.stdout);
}

fn restores() {
    let site = Site::new(2);
    let mut members = site.start_etcd();
    for value in ["old", "new"] {
        site.put(0, value);
        let client = site.addresses[0][1];
        site.sh(&format!("etcdctl --endpoints {client} snapshot save {value}.db")).expect_code(0);
    }
    members.iter_mut().for_each(|member| end(member, Signal::KILL));
    let restore = |member: usize, file: &str| {
        let flags = site.flags(member);
        let (flags, peer) = (flags.split_once("--listen").unwrap().0, site.addresses[member][0]);
        let line = format!(
            "rm -r m{member} && etcdctl snapshot restore {file} {flags} \
             --initial-advertise-peer-urls http://{peer}"
        );
        site.sh(&line).expect_code(0);
        site.start("kvctl etcd", member)
    };
    let mut restored = [restore(0, "old.db"), site.start("kvctl etcd", 1)];
    restored[0].wait_for_text("has data that was not restored");
    end(&mut restored[1], Signal::KILL);
    restored[1] = restore(1, "new.db");
    restored[0].wait_for_text("was restored from another snapshot");
    end(&mut restored[1], Signal::KILL);
    restored[1] = restore(1, "old.db");
    restored[1].wait_for_text("ready to serve");
    site.expect(1, &Value::Null, "old");
}
