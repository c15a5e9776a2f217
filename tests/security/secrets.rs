//! What an observer of the network sees, and what servers leave on disk and in their logs.

use std::fs;
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::thread;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use verify::cluster::eventually;

use crate::manual;
use crate::network::Network;
use crate::probe::{Listener, Probe, Tls, log_in};
use crate::site::{ADMIN, Events, LIMIT, Site};

const KEY: &str = "key-of-the-recording-test";
const VALUE: &str = "value-of-the-recording-test";
/// The password of a new user, its next one, a wrong one, one set on etcd's API, and root's.
const PASSWORDS: [&str; 5] = [
    "first-passphrase",
    "second-passphrase",
    "wrong-passphrase",
    "etcd-passphrase",
    "reset-phrase",
];
/// The start of a bcrypt hash.
const HASH: &str = "$2b$10$";

/// The bytes of one direction of one connection.
type Stream = Arc<Mutex<Vec<u8>>>;

/// Relays that record all that passes one port of the three servers, until the process ends.
struct Recording(Arc<Mutex<Vec<Stream>>>);

impl Recording {
    /// Relays from `port` to the next port.
    fn start(site: &Site, port: u16) -> Recording {
        let streams = Arc::new(Mutex::new(Vec::new()));
        for host in (1..=3).map(|host| site.host(host)) {
            let (listener, streams) = (TcpListener::bind((&*host, port)).unwrap(), streams.clone());
            thread::spawn(move || {
                for client in listener.incoming().map_while(Result::ok) {
                    let Ok(server) = TcpStream::connect((&*host, port + 1)) else { continue };
                    for (from, to) in [(&client, &server), (&server, &client)] {
                        let (from, to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
                        let stream = Stream::default();
                        streams.lock().unwrap().push(Arc::clone(&stream));
                        thread::spawn(move || {
                            (relay(&from, &to, &stream), to.shutdown(Shutdown::Both))
                        });
                    }
                }
            });
        }
        Recording(streams)
    }

    fn streams(&self) -> Vec<String> {
        self.0.lock().unwrap().iter().map(|stream| searchable(&stream.lock().unwrap())).collect()
    }
}

fn relay(mut from: &TcpStream, mut to: &TcpStream, recorded: &Stream) -> io::Result<()> {
    to.set_nodelay(true)?;
    let mut chunk = vec![0; 64 << 10];
    while let count @ 1.. = from.read(&mut chunk)? {
        recorded.lock().unwrap().extend(&chunk[..count]);
        to.write_all(&chunk[..count])?;
    }
    Ok(())
}

/// Whether the bytes contain the text, as it is or in base64.
fn contains(bytes: &str, text: &str) -> bool {
    bytes.contains(text) || bytes.contains(&BASE64_STANDARD.encode(text))
}

/// Replaces all bytes that are not ASCII, so that the fast search of strings can be used.
fn searchable(bytes: &[u8]) -> String {
    let pages = bytes.chunks(4096).filter(|page| **page != [0; 4096]);
    let mut bytes = pages.collect::<Vec<_>>().concat();
    for byte in &mut bytes {
        if *byte > 0x7f {
            *byte = b'?';
        }
    }
    String::from_utf8(bytes).unwrap()
}

/// What remains after every kind of connection has carried secrets.
struct Observed {
    addr: Recording,
    http: Recording,
    token: String,
    /// The logs of servers that were stopped.
    logs: String,
}

fn observe(site: &mut Site, tls: Option<&Tls>) -> Observed {
    for host in 1..=3 {
        let listen = format!("listen = '10.0.0.{host}:10001', http_listen = '10.0.0.{host}:2380'");
        site.reconfigure(&format!("\"s{host}\","), &format!("\"s{host}\", {listen},"));
    }
    let small = "[raft]\nsnapshot_every = '64KiB'\n[wal]\nsegment = '4MiB'\n";
    site.configure(&(site.read(ADMIN, "kv.toml") + small));
    let (addr, http) = (Recording::start(site, 10000), Recording::start(site, 2379));
    site.start_all();
    let [first, second, wrong, etcd, reset] = PASSWORDS;
    site.ok(&format!(
        "kvctl user add root:{first}; kvctl user grant-role root root; kvctl auth enable
         kvctl --user root:{first} user passwd root:{second}
         export KVCTL_USER=root:{second}
         kvctl set {KEY} {VALUE}; kvctl get {KEY}"
    ));
    site.sh(&format!("kvctl --user root:{wrong} get {KEY}")).expect_code(14);

    // At least two servers are followers, and forward these requests to the leader.
    let token = log_in(site, 1, tls, ("root", second));
    for host in 1..=3 {
        let grpc = |method, token, fields: &[&str]| {
            Probe::open(site, host, Listener::Grpc, tls).grpc(method, token, fields)
        };
        grpc("Auth/Authenticate", None, &["root", second]).unwrap();
        grpc("Auth/Authenticate", None, &["root", wrong]).unwrap_err();
        grpc("Auth/UserAdd", Some(&token), &[&format!("user{host}"), etcd]).unwrap();
        grpc("KV/Put", Some(&token), &[KEY, VALUE]).unwrap();
        let body = format!(r#"{{"key":"{}"}}"#, BASE64_STANDARD.encode(KEY));
        let mut probe = Probe::open(site, host, Listener::Http1, tls);
        let found = probe.http("POST /v3/kv/range", Some(&token), &body).unwrap();
        assert_eq!(found["kvs"][0]["value"], BASE64_STANDARD.encode(VALUE));
    }
    site.ok(&format!(
        "export KVCTL_USER=root:{second}
         for n in 1 2 3; do kvctl log s$n > log$n.txt; kvctl log s$n -o json > log$n.json; done"
    ));

    // The copy keeps the entries that snapshots will replace.
    let logs = site.stop(3);
    site.ok("ssh 10.0.0.3 cp -r data data-before");
    site.ok("ssh 10.0.0.3 kvctl wal dump --data data/s3 > dump.txt");
    let root = format!("kvctl --user root:{second}");
    outdate_s3(site, &root);
    site.start(3);
    site.events(3).and_earlier().expect("installed", &[]);
    site.ok(&format!("{root} snapshot save backup.snapshot"));
    site.ok(&format!("echo {reset} | ssh 10.0.0.1 kvctl auth reset-root --data data/s1"));
    Observed { addr, http, token, logs }
}

/// Writes until s1 and s2 have discarded entries that the stopped s3 lacks, so that it needs a
/// snapshot.
fn outdate_s3(site: &Site, kvctl: &str) {
    const CONDITION_FAILED: i32 = 5;
    let events = [site.events(1), site.events(2)];
    // The first snapshot follows the first of these writes.
    let has_discarded = |events: &Events| match &events.named("snapshot")[..] {
        [first, .., last] => last["log_from"].as_u64() > first["index"].as_u64(),
        _ => false,
    };
    eventually("the logs to be truncated", LIMIT, || {
        // The condition fails, so the log grows while the snapshots stay small.
        let write = format!("head -c 40000 /dev/urandom | {kvctl} set {KEY} - --if-absent");
        site.sh(&write).expect_code(CONDITION_FAILED);
        events.iter().all(has_discarded).then_some(())
    });
}

pub(crate) fn without_tls_the_recording_shows_all_secrets() {
    let mut site = Site::new(Network::loopback());
    site.configure(manual::SERVERS);
    let Observed { addr, http, token, .. } = observe(&mut site, None);
    let (addr, http) = (addr.streams().concat(), http.streams().concat());
    let [first, second, wrong, etcd, _] = PASSWORDS;
    for text in [KEY, VALUE, first, second, wrong, HASH] {
        assert!(contains(&addr, text), "`addr` did not carry {text}");
    }
    for text in [KEY, VALUE, second, wrong, etcd, &token] {
        assert!(contains(&http, text), "`http` did not carry {text}");
    }
    // Servers forward only hashes to each other.
    assert!(!contains(&addr, etcd) && !contains(&addr, &token));
}

pub(crate) fn tls_hides_all_secrets_and_none_is_stored() {
    let mut site = manual::site_with_certificates();
    let tls = Tls::of(&site, "root");
    let Observed { addr, http, token, mut logs } = observe(&mut site, Some(&tls));
    let random = token.split('.').next().unwrap();
    let secrets: Vec<&str> = PASSWORDS.into_iter().chain([token.as_str(), random]).collect();
    for stream in addr.streams().into_iter().chain(http.streams()).filter(|it| !it.is_empty()) {
        assert!(
            kvstore::tls::is_tls_record(stream.as_bytes()),
            "a connection did not begin with TLS"
        );
        for text in secrets.iter().chain(&[KEY, VALUE, HASH]) {
            assert!(!contains(&stream, text), "the recording shows {text}");
        }
    }

    (1..=3).for_each(|host| logs += &site.stop(host));
    site.write(ADMIN, "servers.txt", &logs);
    let mut with_hash = Vec::new();
    for path in (ADMIN..=3).flat_map(|machine| files(&site.path(machine, ""))) {
        let bytes = searchable(&fs::read(&path).unwrap());
        for secret in &secrets {
            assert!(!contains(&bytes, secret), "{} contains {secret}", path.display());
        }
        with_hash.extend(contains(&bytes, HASH).then(|| path.display().to_string()));
    }
    // The search does reach the stored users, and the output of commands shows no hash.
    for part in ["/log/", "/snapshots/", "backup.snapshot"] {
        assert!(with_hash.iter().any(|path| path.contains(part)), "no {part} in {with_hash:?}");
    }
    assert!(!with_hash.iter().any(|it| it.ends_with(".txt") || it.ends_with(".json")));
    assert!(site.read(ADMIN, "log1.txt").contains(KEY));
}

fn files(path: &Path) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flat_map(|entry| files(&entry.unwrap().path())).collect(),
        Err(_) => vec![path.to_owned()],
    }
}
