//! The configuration file: what is accepted, and how each mistake is answered.

use super::*;

const DEMO: &str = r#"
cluster = "demo"
[[server]]
id = "s1"
addr = "127.0.0.1:10000"
[[server]]
id = "s2"
addr = "127.0.0.1:10001"
"#;

fn parse(text: &str) -> Result<Config, String> {
    Config::parse(Path::new("kv.toml"), text).map_err(|error| error.to_string())
}

/// The demo's file with more lines at its end, the first of which is line 9.
fn with(more: &str) -> Result<Config, String> {
    parse(&format!("{DEMO}{more}\n"))
}

#[test]
fn a_generated_configuration_has_literal_paths_and_no_line_numbers() {
    let head = "cluster = 'c'\nserver = [{ id = 's1', addr = 'h:1' }]\n[tls]";
    let config = Config::from_text("flags", &format!("{head}\nca = '$x/{{id}} '")).unwrap();
    assert_eq!(config.tls.unwrap().ca.path("s1"), Path::new("$x/{id} "));
    let error = Config::from_text("flags", &format!("{head}\nmode = 'no'")).unwrap_err();
    assert!(error.to_string().starts_with("flags: \"mode\" in tls cannot be"), "{error}");
}

#[test]
fn http_settings_are_read_and_checked() {
    let read = |server: &str, rest: &str| {
        let text = format!("cluster = 'c'\n[[server]]\nid = 's1'\naddr = 'h:1'\n{server}\n{rest}");
        read::config(Path::new("kv.toml"), &text)
    };
    let table = "[http]\nwatch_progress = '50ms'\nallowed_hosts = ['KV.test', '::1']";
    let Config { servers, http, .. } =
        read("http = 'h:2'\nhttp_listen = '0.0.0.0:2'", table).unwrap();
    assert_eq!(servers[0].http, Some(HttpAddress::single("h:2".into(), Some("0.0.0.0:2".into()))));
    assert_eq!(http.watch_progress, Duration::from_millis(50));
    assert_eq!(http.allowed_hosts, ["kv.test", "::1"]);

    for (server, rest, words) in [
        ("http = 'h:1'", "", "kv.toml:5: h:1 is already an address of s1"),
        ("http = 'h:2'", "[[server]]\nid = 's2'\naddr = 'h:2'", "already an address of s1"),
        ("http_listen = 'h:2'", "", "requires \"http\""),
        ("", "[http]\nwatch_progress = '0s'", "cannot be \"0s\""),
        ("", "[auth]\ntoken_ttl = '0s'", "cannot be \"0s\""),
        ("", "[http]\nallowed_hosts = ['h:2']", "omit schemes and ports"),
    ] {
        let error = read(server, rest).unwrap_err().to_string();
        assert!(error.contains(words), "{error}");
    }
}

#[test]
fn two_servers_and_a_name_are_enough() {
    let config = parse(DEMO).unwrap();
    assert_eq!(config.cluster, "demo");
    assert_eq!(
        config.servers,
        [("s1", "127.0.0.1:10000"), ("s2", "127.0.0.1:10001")].map(|(id, address)| ServerConfig {
            id: id.into(),
            address: address.into(),
            ..ServerConfig::default()
        })
    );
    assert_eq!(config.source, Source::File("kv.toml".into()));
    assert_eq!(config.node.data.directory("s2"), Path::new("./data/s2"));
    assert_eq!(config.raft, RaftConfig::default());
    assert_eq!(config.limits, Limits::default());
}

#[test]
fn every_setting_is_taken() {
    let config = with(
        r#"
[node]
data = "/var/lib/kv-{id}"
[raft]
heartbeat = "100ms"
election = "1s..2s"
snapshot_every = "8MiB"
snapshot_rate = "100MiB"
fsync = "unsafe-never"
[wal]
segment = 1048576
disk = "thread"
[limits]
key = "1KiB"
value = "64 KiB"
request = "100000B"
connections = 10_000
"#,
    )
    .unwrap();
    assert_eq!(config.node.data.directory("s1"), Path::new("/var/lib/kv-s1"));
    assert_eq!(config.raft.heartbeat, Duration::from_millis(100));
    assert_eq!(config.raft.election, Duration::from_secs(1)..=Duration::from_secs(2));
    assert_eq!(config.raft.snapshot_every_bytes, 8 << 20);
    assert_eq!(config.raft.snapshot_rate_bytes, Some(100 << 20));
    assert_eq!(config.raft.fsync, Fsync::UnsafeNever);
    assert_eq!((config.wal.segment_bytes, config.wal.mode), (1 << 20, WalMode::Thread));
    let command =
        CommandLimits { key_bytes_max: 1024, value_bytes_max: 65536, command_bytes_max: 100_000 };
    assert_eq!(config.limits, Limits { command, connections_max: Some(10_000) });
}

#[test]
fn the_disk_mode_is_automatic_unless_the_file_fixes_it() {
    for (wal, mode) in [
        ("", WalMode::Auto),
        ("[wal]\ndisk = \"auto\"", WalMode::Auto),
        ("[wal]\ndisk = \"inline\"", WalMode::Inline),
        ("[wal]\ndisk = \"thread\"", WalMode::Thread),
    ] {
        let text = format!("cluster = \"a\"\n[[server]]\nid = \"s1\"\naddr = \"a:1\"\n{wal}");
        let config = Config::from_text("kv.toml", &text).unwrap();
        assert_eq!(config.wal.mode, mode);
    }
    assert_eq!(Config::default().wal.mode, WalMode::Auto);
}

/// Each mistake, added to the demo's file, is answered with its line and the remedy.
fn check_mistakes(mistakes: &[(&str, &str)]) {
    for (mistake, answer) in mistakes {
        assert_eq!(with(mistake), Err((*answer).to_owned()), "{mistake}");
    }
}

#[test]
fn a_misspelt_key_is_answered_with_the_closest() {
    check_mistakes(&[
        (
            "[raft]\nhartbeat = \"50ms\"",
            "kv.toml:10: unknown key \"hartbeat\" in raft; did you mean \"heartbeat\"?",
        ),
        (
            "[rafft]\nheartbeat = \"50ms\"",
            "kv.toml:9: unknown key \"rafft\" in the file; did you mean \"raft\"?",
        ),
        (
            "[backup]\nkeep = \"1h\"",
            "kv.toml:9: unknown key \"backup\" in the file; valid keys: cluster, server, node, \
             raft, wal, limits, history, http, tls, auth, audit",
        ),
        (
            "raft = 1",
            "kv.toml:9: unknown key \"raft\" in [[server]]; valid keys: id, name, addr, \
             peer_urls, listen, http, http_listen, metrics_listen, priority",
        ),
    ]);
}

#[test]
fn timing_that_cannot_work_is_refused() {
    check_mistakes(&[
        (
            "[raft]\nheartbeat = \"50\"",
            "kv.toml:10: \"heartbeat\" in raft cannot be \"50\"; use an integer with the unit ms, \
             s, m or h, such as \"50ms\"",
        ),
        (
            "[raft]\nheartbeat = 50",
            "kv.toml:10: \"heartbeat\" in raft cannot be 50; use an integer with the unit ms, s, \
             m or h, such as \"50ms\"",
        ),
        (
            "[raft]\nheartbeat = \"1ms\"",
            "kv.toml:10: a heartbeat interval of 1ms is out of range; use a value from 10ms to 10s",
        ),
        (
            "[raft]\nheartbeat = \"200ms\"",
            "kv.toml:10: an election timeout of 500ms is too short for a heartbeat interval of \
             200ms; set the lower bound of `election` to at least 1s",
        ),
        (
            "[raft]\n\nelection = \"200ms..1s\"",
            "kv.toml:11: an election timeout of 200ms is too short for a heartbeat interval of \
             50ms; set the lower bound of `election` to at least 250ms",
        ),
        (
            "[raft]\nelection = \"1s..1s\"",
            "kv.toml:10: the election timeout range is too narrow and would cause split votes; \
             set the upper bound to at least 1.25s; twice the lower bound is typical",
        ),
        (
            "[raft]\nelection = \"1s..9999999999h\"",
            "kv.toml:10: an election timeout of 35999999996400s is too long; set the upper bound \
             of `election` to at most 3600s",
        ),
        (
            "[raft]\nelection = \"1s\"",
            "kv.toml:10: \"election\" in raft cannot be \"1s\"; use a range MIN..MAX, such as \
             \"500ms..1s\"",
        ),
        (
            "[raft]\nsnapshot_every = \"1KiB\"",
            "kv.toml:10: \"snapshot_every\" in raft cannot be 1KiB; \
             it must be from 64KiB to 1024GiB",
        ),
        (
            "[raft]\nsnapshots_every = \"1MiB\"",
            "kv.toml:10: unknown key \"snapshots_every\" in raft; did you mean \"snapshot_every\"?",
        ),
        (
            "[raft]\nfsync = \"never\"",
            "kv.toml:10: fsync cannot be \"never\"; use \"always\", or \"unsafe-never\" if data \
             loss is acceptable",
        ),
        (
            "[wal]\ndisk = \"beside\"",
            "kv.toml:10: disk cannot be \"beside\"; use \"auto\", \"inline\" or \"thread\"",
        ),
    ]);
}

#[test]
fn a_size_or_number_is_answered_with_how_to_write_it() {
    check_mistakes(&[
        (
            "[wal]\nsegment = \"64MB\"",
            "kv.toml:10: \"segment\" in wal cannot be \"64MB\"; use an integer with the unit B, \
             KiB, MiB or GiB, such as \"64MiB\"",
        ),
        (
            "[wal]\nsegment = \"2GiB\"",
            "kv.toml:10: \"segment\" in wal cannot be 2GiB; it must be from 64KiB to 1GiB",
        ),
        (
            "[limits]\nvalue = \"2MiB\"",
            "kv.toml:10: \"value\" in limits cannot be 2MiB; it must be from 1B to 1536KiB",
        ),
        (
            "[limits]\nconnections = \"many\"",
            "kv.toml:10: \"connections\" in limits must be an integer; use digits, without \
             quotation marks",
        ),
        (
            "[limits]\nvalue = -1",
            "kv.toml:10: \"value\" in limits cannot be -1; it must be from 1B to 1536KiB",
        ),
        (
            "[limits]\nconnections = -1",
            "kv.toml:10: \"connections\" in limits cannot be -1; it must be from 1 to 1000000",
        ),
    ]);
}

#[test]
fn the_default_quota_depends_on_who_compacts() {
    let history = |text: &str| {
        let text = format!("cluster = \"c\"\n[[server]]\nid = \"s1\"\naddr = \"h:1\"\n{text}");
        let history = Config::parse(Path::new("kv.toml"), &text).unwrap().history;
        (history.compaction, history.quota_bytes)
    };
    let (clients, quota) = ("[history]\ncompaction = \"clients\"\n", "[limits]\nquota = \"1MiB\"");
    assert_eq!(history(""), (Compaction::Auto, None));
    assert_eq!(history(quota), (Compaction::Auto, Some(1 << 20)));
    assert_eq!(history(clients), (Compaction::Clients, Some(2 << 30)));
    assert_eq!(history(&format!("{clients}{quota}")), (Compaction::Clients, Some(1 << 20)));
    check_mistakes(&[
        (
            "[history]\ncompaction = \"clients\"\nage = \"1d\"",
            "kv.toml:11: \"age\" has no effect with compaction = \"clients\"; set compaction = \
             \"auto\", or remove the key; `quota` in [limits] also bounds the history",
        ),
        (
            "[history]\ncompaction = \"off\"",
            "kv.toml:10: compaction cannot be \"off\"; use \"auto\", or \"clients\" if a client \
             such as Kubernetes compacts",
        ),
        (
            "[limits]\nquota = 0",
            "kv.toml:10: \"quota\" in limits cannot be 0B; it must be from 64KiB to 1024GiB",
        ),
    ]);
}

#[test]
fn servers_that_would_take_each_others_place_are_refused() {
    check_mistakes(&[
        (
            "[[server]]\nid = \"s1\"\naddr = \"127.0.0.1:10003\"",
            "kv.toml:10: two servers have the same id s1; give each server a unique id",
        ),
        (
            "[[server]]\nid = \"s3\"\naddr = \"127.0.0.1:10000\"",
            "kv.toml:11: s3 and s1 have the same address 127.0.0.1:10000; give each server a \
             unique address",
        ),
        (
            "[[server]]\nid = \"s 3\"\naddr = \"127.0.0.1:10003\"",
            "kv.toml:10: invalid value \"s 3\" for \"id\"; use 1 to 32 letters, digits, \'-\', \
             \'_\' and \'.\', and begin with a letter or digit",
        ),
        (
            "[[server]]\nid = \"../../etc\"\naddr = \"127.0.0.1:10003\"",
            "kv.toml:10: invalid value \"../../etc\" for \"id\"; use 1 to 32 letters, digits, \
             \'-\', \'_\' and \'.\', and begin with a letter or digit",
        ),
        (
            "[[server]]\nid = \"s3\"\naddr = \"127.0.0.1\"",
            "kv.toml:11: \"127.0.0.1\" has no port; use 127.0.0.1:10000",
        ),
        (
            "[[server]]\nid = \"s3\"\naddr = \"127.0.0.1:0\"",
            "kv.toml:11: \"127.0.0.1:0\" needs a port from 1 to 65535; use HOST:PORT, such as \
             127.0.0.1:10000 or [::1]:10000",
        ),
        (
            "[[server]]\nid = \"s3\"\naddr = \"kv_3:10000\"\nlisten = \"http://kv_3\"",
            "kv.toml:12: \"http://kv_3\" is a URL; use kv_3:10000",
        ),
        (
            "[[server]]\nid = \"s3\"",
            "kv.toml:9: server s3 has no address; add an address, for example: addr = \
             \"127.0.0.1:10000\"",
        ),
    ]);
}

#[test]
fn a_file_without_the_essentials_says_what_to_write() {
    assert_eq!(
        parse(""),
        Err("kv.toml: the cluster has no name; begin the file with: cluster = \"demo\"".into())
    );
    assert_eq!(
        parse("cluster = \"demo\"\nraft = 1\n"),
        Err("kv.toml: no servers are listed; add for each server:\n[[server]]\nid = \"s1\"\naddr \
             = \"127.0.0.1:10000\""
            .into())
    );
    let broken = parse("cluster = \"demo\n").unwrap_err();
    assert!(broken.starts_with("kv.toml:1: "), "{broken}");
    assert!(broken.ends_with("; the file must be valid TOML; see https://toml.io"), "{broken}");
    let crowd: String = (0..16)
        .map(|number| format!("[[server]]\nid = \"s{number}\"\naddr = \"h:{}\"\n", 1000 + number))
        .collect();
    assert_eq!(
        parse(&format!("cluster = \"demo\"\n{crowd}")),
        Err("kv.toml:2: too many servers: 16; the limit is 15, and three or five are recommended"
            .into())
    );
}

#[test]
fn what_came_with_a_copy_and_looks_right_is_named() {
    check_mistakes(&[
        (
            "[node]\ndata = “/srv/{id}”",
            "kv.toml:10: unexpected character U+201C, which looks like a quotation mark; retype \
             this part of the line; the character was probably pasted from another document",
        ),
        (
            "[node]\ndata =\u{a0}\"/srv/{id}\"",
            "kv.toml:10: unexpected character U+00A0, which looks like a space; retype this part \
             of the line; the character was probably pasted from another document",
        ),
        (
            "```",
            "kv.toml:9: ``` is a Markdown code fence, not TOML; remove the lines that begin with \
             ```",
        ),
    ]);
}

#[test]
fn a_data_directory_is_not_what_a_shell_would_make_of_it() {
    for (data, found) in [("~/kv/{id}", "~"), ("$HOME/{id}", "$HOME"), ("/srv/{ID}", "{ID}")] {
        let config = with(&format!("[node]\ndata = \"{data}\"")).unwrap();
        let error = config.node.data.check("s1").unwrap_err().to_string();
        let begin = format!("kv.toml:10: \"{data}\" contains {found}, but only {{id}} is expanded");
        assert!(error.starts_with(&begin), "{error}");
    }
    assert_eq!(with("[node]\ndata = \"/srv/{id}\"").unwrap().node.data.check("s1").unwrap(), None);
    check_mistakes(&[(
        "[node]\ndata = \" /srv/{id}\"",
        "kv.toml:10: the path of the data directory begins or ends with a space; specify a \
         directory, such as \"./data/{id}\"",
    )]);
}

#[test]
fn a_directory_of_such_a_name_is_used_if_it_holds_data() {
    let directory = tempfile::tempdir().unwrap();
    let data = format!("{}/~ana/$HOME/{{ID}}", directory.path().display());
    let config = with(&format!("[node]\ndata = \"{data}\"")).unwrap();
    config.node.data.check("s1").unwrap_err();
    std::fs::create_dir_all(&data).unwrap();
    config.node.data.check("s1").unwrap_err();
    std::fs::write(Path::new(&data).join("identity"), "").unwrap();
    let warning = config.node.data.check("s1").unwrap().expect("it is odd");
    assert!(warning.contains(&data) && warning.contains("$HOME"), "{warning}");
}

#[test]
fn a_link_to_a_file_that_is_gone_is_no_missing_configuration() {
    let directory = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink("gone.toml", directory.path().join(CONFIG_FILE)).unwrap();
    let error = Config::discover_from(None, None, directory.path()).unwrap_err().to_string();
    assert!(error.contains("a symbolic link to gone.toml, which does not exist"), "{error}");
}

#[test]
fn a_file_says_whether_its_cluster_exists() {
    assert!(!parse(DEMO).unwrap().node.cluster_exists);
    assert!(with("[node]\ncluster_exists = true").unwrap().node.cluster_exists);
    check_mistakes(&[(
        "[node]\ncluster_exists = \"yes\"",
        "kv.toml:10: \"cluster_exists\" in node must be a boolean; use true or false, without \
         quotation marks",
    )]);
}

#[test]
fn a_server_may_listen_elsewhere_than_others_reach_it() {
    let listens = "[[server]]\nid = \"s3\"\naddr = \"kv_3:1\"\nlisten = \"0.0.0.0:10000\"";
    for more in ["", "\n[node]\ndata = \"./{id}\""] {
        let config = with(&format!("{listens}{more}")).unwrap();
        assert_eq!(config.server("s3").unwrap().address, "kv_3:1");
        assert_eq!(config.server("s3").unwrap().listen, ["0.0.0.0:10000"]);
        assert!(config.server("s1").unwrap().listen.is_empty());
    }
}

#[test]
fn an_unknown_server_is_answered_with_those_there_are() {
    let config = parse(DEMO).unwrap();
    assert_eq!(config.server("s2").unwrap().address, "127.0.0.1:10001");
    assert_eq!(
        config.server("s9").unwrap_err().to_string(),
        "no server has the id \"s9\" in kv.toml; did you mean s2? the configured servers are s1, s2"
    );
    assert_eq!(
        Config::default().server("s2").unwrap_err().to_string(),
        "no server has the id \"s2\" in the default single-server configuration; use s1, or list \
         the servers in kv.toml"
    );
}

#[test]
fn the_file_that_is_named_wins_over_the_variable_and_that_over_the_directory() {
    let directory = tempfile::tempdir().unwrap();
    let write = |file: &str, cluster: &str| {
        let path = directory.path().join(file);
        std::fs::write(&path, DEMO.replace("demo", cluster)).unwrap();
        path
    };
    let find = |named: Option<&Path>, variable: Option<&Path>| {
        let variable = variable.map(|path| path.as_os_str().to_owned());
        Config::discover_from(named, variable, directory.path()).map(|it| it.cluster)
    };
    assert_eq!(find(None, None).unwrap(), "default", "nothing anywhere");
    write(CONFIG_FILE, "beside");
    assert_eq!(find(None, None).unwrap(), "beside");
    let variable = write("variable.toml", "variable");
    assert_eq!(find(None, Some(&variable)).unwrap(), "variable");
    let named = write("named.toml", "named");
    assert_eq!(find(Some(&named), Some(&variable)).unwrap(), "named");

    let missing = directory.path().join("missing.toml");
    let error = find(Some(&missing), Some(&variable)).unwrap_err();
    assert!(matches!(error, ConfigError::Unreadable { .. }), "a named file is never passed over");
    assert!(error.to_string().contains("missing.toml"), "{error}");
}
