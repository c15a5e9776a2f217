//! etcd's command line, through a link named `etcd`.

mod log;

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::os::unix::net::UnixDatagram;

use serde_json::{Value, json};
use verify::cluster::{eventually, free_addresses};
use verify::pki::{self, Ca};

use super::machine::{LIMIT, Machine, Member, gateway, member, member_with_tls};

#[test]
fn a_cluster_bootstraps_grows_and_restarts_with_stale_flags() {
    let machine = Machine::new();
    // Neither of these may affect the servers.
    fs::write(machine.path().join("kv.toml"), "not a configuration").unwrap();
    let environment = "KVCTL_DATA=elsewhere ETCD_SERVICE_HOST=secret";
    let names = ["a", "b"].map(|last| format!("a-name-that-is-longer-than-any-server-id-{last}"));
    let [(peer_a, a), (peer_b, b)] = names.each_ref().map(|name| member(name));
    let list = format!("{}=http://{peer_a},{}=http://{peer_b}", names[0], names[1]);
    let cluster = format!("--initial-cluster={list} --initial-cluster-token=one/token");

    let socket = machine.path().join("notify");
    let manager = UnixDatagram::bind(&socket).unwrap();
    let first =
        format!("{environment} NOTIFY_SOCKET={} {a} {cluster} --max-wals=3", socket.display());
    let first = machine.start(&first);
    assert!(first.story("waiting").contains("a majority of --initial-cluster"));
    let next_message = || {
        let mut buffer = [0; 1024];
        manager.set_read_timeout(Some(LIMIT)).unwrap();
        let length = manager.recv(&mut buffer).unwrap();
        String::from_utf8_lossy(&buffer[..length]).into_owned()
    };
    let mut messages = std::iter::repeat_with(next_message);
    let early = messages.find(|it| it.contains("READY") || it.contains("waiting")).unwrap();
    assert!(!early.contains("READY"), "{early}");
    let second = machine.start(&format!("{b} {cluster}")).ready();
    let first = first.ready();
    assert!(messages.any(|it| it.starts_with("READY=1")));
    let log = first.events.lines().join("\n");
    assert!(log.contains("--max-wals") && log.contains("ETCD_SERVICE_HOST"), "{log}");
    assert!(!log.contains("secret"), "{log}");
    let data = machine.path().join(format!("{}.etcd", names[0]));
    assert_eq!(data.metadata().unwrap().permissions().mode() & 0o777, 0o700);
    fs::remove_file(machine.path().join("kv.toml")).unwrap();
    machine.kvctl(&format!("-e {peer_a} --timeout 60s set key value")).expect_code(0);

    // The token of a member that joins does not count.
    let (peer_c, c) = member("c");
    let existing =
        format!("--initial-cluster={list},c=http://{peer_c} --initial-cluster-state existing");
    let third = machine.start(&format!("{c} {existing}"));
    let hint = format!("etcdctl member add c --peer-urls=http://{peer_c}");
    assert!(third.story("joining").ends_with(&hint), "{}", third.story("joining"));
    machine.kvctl(&format!("-e {peer_a} --timeout 60s member add c {peer_c}")).expect_code(0);
    third.ready().stop();
    second.stop();

    // Only the directories know the cluster and the peer URLs now.
    let stale = "--initial-cluster=gone=http://127.0.0.1:1 --initial-cluster-token=another";
    let restarted = [b, c].map(|flags| machine.start(&format!("{flags} {stale}")));
    for member in restarted.map(Member::ready).iter() {
        assert!(member.events.lines().iter().all(|line| !line.contains("relocat")));
        let get = machine.kvctl(&format!("-e {peer_c} --timeout 60s get key")).expect_code(0);
        assert_eq!(get.stdout.trim(), "value");
    }
}

#[test]
fn own_settings_come_from_a_file_and_from_variables() {
    let (machine, (_, flags)) = (Machine::new(), member("default"));
    let write = |text: &str| fs::write(machine.path().join("etc/own.toml"), text).unwrap();
    fs::create_dir(machine.path().join("etc")).unwrap();
    write("[limits]\ncache = '1GiB'\nconnections = 50\n[audit]\nfile = '{id}.log'");
    let variables = "KVCTL_CONFIG=etc/own.toml KVCTL_LIMITS_CONNECTIONS=70 KVCTL_LIMITS_CAHCE=1";
    let line = format!("{variables} {flags}");
    let print = |extra: &str| machine.etcd(&format!("{line} {extra} --print-config"));
    assert!(print("").expect_code(0).stdout.contains("cache = '1GiB'"));
    let misspelled = machine.etcd(&format!("KVCTL_LIMIT_CACHE=1GiB {flags} --print-config"));
    assert!(misspelled.expect_code(0).stderr.contains("KVCTL_LIMIT_CACHE is not a setting"));
    let server = machine.start(&line).ready();
    assert!(gateway(&flags).get("/metrics").1.contains("kvctl_client_connections_max 70\n"));
    assert!(server.has_logged("KVCTL_LIMITS_CAHCE is not a setting"));
    let audit_log = machine.path().join("etc/default.log");
    gateway(&flags).call("/v3/kv/put", &json!({ "key": "YQ==" }));
    eventually("the audit log", LIMIT, || audit_log.exists().then_some(()));
    server.stop();

    for (text, expected) in [
        ("[limits]\nquota = '1GiB'", "own.toml:2: limits.quota conflicts with --quota-backend"),
        ("\n[limits]\ncache = 'much'", "own.toml:3: \"cache\" in limits cannot be \"much\""),
        ("[wal]\nsegment = '1MiB'", "own.toml:2: the log segment is too small"),
        ("[limits]\ncahce = 1", "own.toml:2: unknown key"),
        ("[limits.cache]", "own.toml:1: \"cache\" in limits cannot be a table"),
        ("[tls]\nca = 'ca.crt'", "own.toml:1: tls comes from etcd's flags"),
    ] {
        write(text);
        print("--quota-backend-bytes=1000000").expect_text(1, expected);
    }
    machine.etcd(&format!("KVCTL_CONFIG=missing {flags}")).expect_text(1, "KVCTL_CONFIG: cannot");
}

#[test]
fn the_proxies_are_those_of_etcds_own_program() {
    let machine = Machine::new();
    let [next_to_link, bin] = ["etcd.original", "bin"].map(|name| machine.path().join(name));
    fs::create_dir(&bin).unwrap();
    symlink("/bin/echo", bin.join("etcd.original")).unwrap();
    let line = format!("PATH={} gateway start --unknown", bin.display());
    assert_eq!(machine.etcd(&line).expect_code(0).stdout, "gateway start --unknown\n");
    fs::write(next_to_link, "").unwrap();
    machine.etcd(&line).expect_text(1, "etcd.original: Permission denied");
}

#[test]
fn no_server_starts_on_etcds_data() {
    let machine = Machine::new();
    let (_, flags) = member("s1");
    let data = machine.path().join("s1.etcd");
    fs::create_dir_all(data.join("member/snap")).unwrap();
    machine.etcd(&flags).expect_text(1, "s1.etcd/member/snap/db is missing");
    let [peer, http] = free_addresses(2)[..] else { unreachable!() };
    let serve = format!("serve --id s1 --data s1.etcd --listen {peer} --http {http}");
    machine.kvctl(&serve).expect_text(6, "kvctl snapshot restore FILE --data s1.etcd --id s1");
    assert_eq!(fs::read_dir(&data).unwrap().count(), 1, "nothing was written");

    // The operator has migrated, and then gone back to etcd in the same directory.
    fs::remove_dir_all(data.join("member")).unwrap();
    let server = machine.start(&flags);
    server.story("fence-exchanged");
    server.stop();
    fs::remove_dir_all(data.join("member/snap")).unwrap();
    fs::create_dir(data.join("member/snap")).unwrap();
    machine.etcd(&flags).expect_text(1, "both etcd's `member` directory and kvctl's data");
}

#[test]
fn a_restored_directory_starts_whatever_the_list_says() {
    let machine = Machine::new();
    let (peer, flags) = member("s1");
    let original = machine.start(&format!("{flags} --data-dir=original")).ready();
    machine.kvctl(&format!("-e {peer} --timeout 60s set key value")).expect_code(0);
    machine.kvctl(&format!("-e {peer} --timeout 60s snapshot save backup")).expect_code(0);
    original.stop();
    let restore = format!("snapshot restore backup --data s1.etcd --id s1 --addr {peer}");
    machine.kvctl(&restore).expect_code(0);
    let _restored = machine.start(&format!("{flags} --initial-cluster-state=existing")).ready();
    let get = machine.kvctl(&format!("-e {peer} --timeout 60s get key")).expect_code(0);
    assert_eq!(get.stdout.trim(), "value");

    // Lua writes numbers with 14 significant digits.
    for _ in 0..120 {
        let put = gateway(&flags).call("/v3/kv/put", &json!({ "key": "YQ==" }));
        let revision = put["header"]["revision"].as_str().unwrap();
        let rounded: f64 = format!("{:.13e}", revision.parse::<f64>().unwrap()).parse().unwrap();
        let create = json!({ "key": "YQ==", "start_revision": rounded.to_string() });
        let mut watch =
            gateway(&flags).stream("/v3/watch", "", &json!({ "create_request": create }));
        let [_created, first] = [(); 2].map(|()| watch.next().unwrap());
        assert_eq!(first["result"]["events"][0]["kv"]["mod_revision"], revision);
    }
}

#[test]
fn paths_are_literal_and_the_log_goes_where_it_is_sent() {
    let machine = Machine::new();
    let (_, flags) = member("s1");
    let line = format!("{flags} --data-dir={{id}}/$x\"'\\ --log-outputs=stderr,etcd.log");
    machine.start(&line).ready().stop();
    assert!(machine.path().join("{id}/$x\"'\\/member/kvctl/identity").exists());
    let log = fs::read_to_string(machine.path().join("etcd.log")).unwrap();
    let last: Value = serde_json::from_str(log.lines().last().unwrap()).unwrap();
    assert_eq!(last["event"], "stopped");
    let https = "--listen-client-urls=https://127.0.0.1:1 --cert-file={id}.crt --key-file=k";
    machine.etcd(&format!("{line} {https}")).expect_text(1, "--cert-file: {id}.crt: ");
}

#[test]
fn flags_variables_and_files_give_the_same_configuration() {
    let machine = Machine::new();
    let flags = "--name=007 --listen-client-urls https://127.0.0.1:1 --cert-file c --key-file k \
                 --trusted-ca-file=ca --client-cert-auth --quota-backend-bytes=8589934592 \
                 --experimental-watch-progress-notify-interval=5s --force-new-cluster=false";
    let variables = "ETCD_NAME=007 ETCD_LISTEN_CLIENT_URLS=https://127.0.0.1:1 ETCD_CERT_FILE=c \
                     ETCD_KEY_FILE=k ETCD_TRUSTED_CA_FILE=ca ETCD_CLIENT_CERT_AUTH=1 ETCD_WAL_DIR= \
                     ETCD_QUOTA_BACKEND_BYTES=0x200000000 ETCD_WATCH_PROGRESS_NOTIFY_INTERVAL=5s";
    let yaml = "\u{feff}name: 007\r\nlisten-client-urls: https://127.0.0.1:1\r\nwal-dir:\r\n\
                quota-backend-bytes: 8.589934592e+09\r\nproxy: 'off'\r\n\
                watch-progress-notify-interval: 5000000000\r\nclient-transport-security:\r\n  \
                cert-file: c\r\n  key-file: k\r\n  trusted-ca-file: ca\r\n  client-cert-auth: yes";
    let json = "{\n\t\"name\":\"007\",\"listen-client-urls\":\"https://127.0.0.1:1\",\n\t\
                \"quota-backend-bytes\":8589934592,\"watch-progress-notify-interval\":\t\"5s\",\
                \"client-transport-security\":{\"cert-file\":\"c\",\"key-file\":\"k\",\
                \"trusted-ca-file\":\"ca\",\"client-cert-auth\":true}\n}";
    let json = format!("\u{feff}{json}");
    let utf16: Vec<u8> = json.encode_utf16().flat_map(u16::to_le_bytes).collect();
    fs::write(machine.path().join("a.yml"), yaml).unwrap();
    fs::write(machine.path().join("a.json"), utf16).unwrap();
    machine.etcd(&format!("{flags} --print-config")).expect_text(1, "the file does not exist");
    machine.kvctl("cert init").expect_code(0);
    for (from, to) in [("s1.crt", "c"), ("s1.key", "k"), ("ca.crt", "ca")] {
        fs::copy(machine.path().join("certs").join(from), machine.path().join(to)).unwrap();
    }
    let expected = machine.kvctl(&format!("etcd --print-config {flags}")).expect_code(0).stdout;
    for line in ["id = \"007\"", "cn_is_user = true", "quota = 8589934592", "\"5000ms\""] {
        assert!(expected.contains(line), "{line} is not in {expected}");
    }
    for line in [variables, "--config-file a.yml --name=unused", "ETCD_CONFIG_FILE=a.json"] {
        let printed = machine.etcd(&format!("{line} --print-config")).expect_code(0);
        assert_eq!(printed.stdout, expected, "{line}");
    }
    fs::write(machine.path().join("kv.toml"), expected).unwrap();
    machine.kvctl("config check").expect_code(0);
}

#[test]
fn an_error_names_the_flag_and_the_alternative() {
    let machine = Machine::new();
    fs::write(machine.path().join("a.yml"), "name: s1\n").unwrap();
    fs::write(machine.path().join("b.yml"), "client-transport-security: {allowed-cn: ['a,b']}")
        .unwrap();
    fs::write(machine.path().join("c.yml"), "peer-transport-security: {trusted-ca-file: ca}")
        .unwrap();
    let https = "--listen-client-urls=https://127.0.0.1:1";
    for (line, code, words) in [
        ("--data-dri=x", 2, "did you mean --data-dir?"),
        ("--client-cert-auth false", 2, "--client-cert-auth=false"),
        ("--election-timeout=5s", 2, "--election-timeout: invalid value \"5s\""),
        ("grpc-proxy start", 2, "install etcd as etcd.original"),
        ("--config-file=c.yml --peer-client-cert-auth", 0, "these settings are ignored"),
        ("ETCD_NAME=a --name=a", 1, "ETCD_NAME and --name are both set"),
        ("ETCD_DISCOVERY_TOKEN=t", 1, "only when the server starts"),
        ("--proxy=on", 1, "--proxy is not supported"),
        ("--auth-token=jwt,pub-key=k,sign-method=HS256", 1, "priv-key for HMAC"),
        ("--initial-cluster-state=existing", 1, "no other member is listed"),
        ("--initial-cluster=s1=http://h:1", 1, "\"default\", is not listed"),
        ("--listen-peer-urls=unix://", 1, "must have a path"),
        ("--client-cert-auth", 0, "no client listener has an https URL"),
        (https, 1, "add --cert-file and --key-file, or --auto-tls"),
        (&format!("{https} --auto-tls --trusted-ca-file=ca"), 0, "clients are NOT verified"),
        ("--advertise-client-urls=http://localhost:2380", 1, "--advertise-client-urls"),
        ("ETCD_PEER_CLIENT_CERT_AUTH=true --config-file=a.yml", 1, "protects data or access"),
        ("--peer-cert-allowed-cn=,", 1, "only commas and spaces"),
        ("--config-file=b.yml", 1, "must not be empty or contain a comma"),
        ("--config-file=/dev/zero", 1, "too large"),
    ] {
        machine.etcd(&format!("{line} --print-config")).expect_text(code, words);
    }
    machine.etcd("--name").expect_text(2, "--name requires a value");
    assert!(machine.etcd("--version").expect_code(0).stdout.starts_with("etcd Version: 3.7.5\n"));
    assert!(machine.etcd("-h").expect_code(0).stdout.contains("--initial-cluster-token"));
    machine.kvctl("serve --id s1 --initial-cluster x").expect_text(2, "kvctl etcd FLAGS");
}

#[test]
fn the_log_moves_to_its_own_directory_and_is_never_replaced_by_an_empty_one() {
    let (machine, (peer, flags)) = (Machine::new(), member("s1"));
    let mut written = 0;
    let mut write_with = |extra: &str| {
        let _killed = machine.start(&format!("{flags} {extra}")).ready();
        written += 1;
        machine.kvctl(&format!("-e {peer} --timeout 60s set {written} value")).expect_code(0);
        let keys = machine.kvctl(&format!("-e {peer} --timeout 60s export")).expect_code(0).stdout;
        assert_eq!(keys.lines().count(), written, "{keys}");
    };
    write_with("");
    write_with("--wal-dir=a");
    machine.etcd(&format!("{flags} --wal-dir=b")).expect_text(1, "move it there");
    fs::rename(machine.path().join("a"), machine.path().join("b")).unwrap();
    machine.etcd(&format!("{flags} --wal-dir=a")).expect_text(1, "its disk is mounted");
    machine.etcd(&flags).expect_text(1, "its disk is mounted");
    machine.etcd(&format!("{flags} --wal-dir=b --data-dir=empty")).expect_text(1, "has no member");
    write_with("--wal-dir=b");
    write_with("");
    let logs = fs::read_dir(machine.path().join("b")).unwrap().map(|it| it.unwrap());
    for log in logs.filter(|it| it.path().is_dir()) {
        fs::create_dir_all(machine.path().join("s1.etcd/member/wal").join(log.file_name()))
            .unwrap();
    }
    machine.etcd(&flags).expect_text(1, "has a copy in");
    fs::remove_dir_all(machine.path().join("s1.etcd/member/wal")).unwrap();
    fs::rename(machine.path().join("b"), machine.path().join("s1.etcd/member/wal")).unwrap();
    write_with("");
    fs::rename(machine.path().join("s1.etcd"), machine.path().join("moved")).unwrap();
    write_with("--data-dir=moved");
    machine.kvctl("wal verify --data moved").expect_code(0);
}

#[test]
fn two_servers_share_a_port_only_if_both_allow_it() {
    let (machine, [(_, a), (_, b)]) = (Machine::new(), ["a", "b"].map(member));
    let shared = format!("--listen-metrics-urls=http://{}", free_addresses(1)[0]);
    let _first = machine.start(&format!("{a} {shared} --socket-reuse-port")).ready();
    machine.etcd(&format!("{b} {shared} --socket-reuse-address")).expect_text(1, "in use");
    machine.start(&format!("{b} {shared} --socket-reuse-port")).ready().stop();
}

#[test]
fn peers_dial_with_certificates_for_other_hosts_only_if_that_check_is_skipped() {
    let (machine, ca) = (Machine::new(), Ca::new("peers"));
    let [(peer_a, a), (peer_b, b)] = ["a", "b"].map(|name| member_with_tls(&machine, &ca, name));
    let elsewhere = pki::for_clients_only(pki::server("192.0.2.1"));
    let [cert, key] = machine.install("dial", &ca.issue(elsewhere));
    let start = |flags: &str, extra: &str| {
        machine.start(&format!(
            "{flags} --initial-cluster=a=https://{peer_a},b=https://{peer_b} \
             --peer-client-cert-file={cert} --peer-client-key-file={key} {extra}"
        ))
    };
    let refused = [&a, &b].map(|flags| start(flags, ""));
    assert!(refused[0].story("tls-rejected").contains("its certificate does not name"));
    drop(refused);
    drop([&a, &b].map(|it| start(it, "--peer-skip-client-san-verification")).map(Member::ready));
}

#[test]
fn a_copy_never_uses_the_log_of_the_original_but_a_moved_directory_does() {
    let (machine, (peer, flags)) = (Machine::new(), member("s1"));
    let kvctl_with = |extra: &str, command: &str| {
        let _killed = machine.start(&format!("{flags} {extra}")).ready();
        machine.kvctl(&format!("-e {peer} --timeout 60s {command}")).expect_code(0);
    };
    let copy = |options: &str, to: &str| {
        let mut cp = std::process::Command::new("cp");
        assert!(
            cp.args([options, "s1.etcd", to])
                .current_dir(machine.path())
                .status()
                .unwrap()
                .success()
        );
    };
    kvctl_with("--wal-dir=wal", "set key value");
    copy("-a", "linked");
    for extra in ["--wal-dir=wal", ""] {
        machine.etcd(&format!("{flags} --data-dir=linked {extra}")).expect_text(1, "is a copy of");
    }
    for command in ["wal repair --yes", "recover --yes", "snapshot save file"] {
        machine.kvctl(&format!("{command} --data linked")).expect_text(1, "is a copy of");
    }

    copy("-aL", "complete");
    kvctl_with("--data-dir=complete --wal-dir=wal", "del key");
    kvctl_with("", "get key");

    fs::rename(machine.path().join("s1.etcd"), machine.path().join("moved")).unwrap();
    // The copy cannot find the original now, and is told from it by its age.
    kvctl_with("--data-dir=linked", "del key");
    let logs = || fs::read_dir(machine.path().join("wal")).unwrap().count();
    let before = logs();
    kvctl_with("--data-dir=moved", "get key");
    assert_eq!(logs(), before, "a renamed directory keeps its log");
}
