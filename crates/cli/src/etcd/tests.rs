//! Tests of the parsers and of the translation. None of them starts a server.

use std::collections::BTreeSet;
use std::ffi::OsString;

use kvstore::server::{ServeError, blocked_reason};
use migration::names::{cluster_name, server_id};
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;
use raft::bootstrap::BootstrapError;
use raft::node::NodeId;

use super::arguments::{self, Variables};
use super::directory::{Contents, Membership};
use super::flags::{self, Group, Kind, Treatment};
use super::hints::{self, Hints};
use super::own_settings::{self, OwnSettings};
use super::settings::Settings;
use super::translation::Translation;
use super::values::Value;
use super::{config_file, discovery, policy};
use crate::failure::Failure;

fn parse(words: &[impl AsRef<str>]) -> Result<Settings, Failure> {
    let words: Vec<OsString> = words.iter().map(|word| word.as_ref().into()).collect();
    Ok(arguments::parse(&words)?.1)
}

fn translate(settings: Settings) -> Result<(Translation, Vec<String>), Failure> {
    let mut warnings = Vec::new();
    policy::check_refused(&settings)?;
    let translation = Translation::new(settings, Contents::Nothing, &mut warnings)?;
    translation.configuration().map_err(|error| hints::failure(error.into(), &translation))?;
    Ok((translation, warnings))
}

#[test]
fn a_client_url_keeps_the_zone_of_its_ipv6_address() {
    let settings = parse(&["--listen-client-urls", "http://[fe80::1%252]:2379"]).unwrap();
    assert_eq!(settings.client_urls("listen-client-urls").unwrap()[0].address, "[fe80::1%2]:2379");
}

#[test]
fn keepalive_flags_have_the_meaning_that_they_have_in_etcd() {
    for (interval, timeout, expected) in
        [("10s", "3s", (10, 3)), ("5ms", "1m", (1, 60)), ("10s", "0", (7200, 20))]
    {
        let words = ["--grpc-keepalive-interval", interval, "--grpc-keepalive-timeout", timeout];
        let (translation, _) = translate(parse(&words).unwrap()).unwrap();
        let http = translation.configuration().unwrap().http;
        let interval = http.keepalive_interval.unwrap();
        assert_eq!((interval.as_secs(), http.keepalive_timeout.as_secs()), expected);
    }
}

#[test]
fn a_variable_that_some_release_of_etcd_ignores_is_no_error() {
    let is_accepted = |name: &str, value: &str| {
        let flags = parse(&["--watch-progress-notify-interval=5s"]).unwrap();
        let variables = Variables::new([(name.into(), value.into())]);
        let settings = policy::effective(flags, &variables, &mut Vec::new());
        settings.is_ok_and(|settings| !settings.is_set("log-output"))
    };
    assert!(is_accepted("ETCD_DEBUG", "no") && is_accepted("ETCD_LOG_OUTPUT", "/etcd.log"));
    assert!(is_accepted("ETCD_PROXY", "false") && !is_accepted("ETCD_PROXY", "on"));
    assert!(is_accepted("ETCD_EXPERIMENTAL_WATCH_PROGRESS_NOTIFY_INTERVAL", "5s"));
    assert!(!is_accepted("ETCD_EXPERIMENTAL_WATCH_PROGRESS_NOTIFY_INTERVAL", "6s"));
    assert!(!is_accepted("ETCD_WATCH_PROGRESS_NOTIFY_INTERVAL", "5s"));
}

#[test]
fn derived_names_never_change() {
    assert_eq!(server_id("cp-1.example.com"), "cp-1.example.com");
    assert_eq!(
        server_id("ip-10-0-0-1.eu-central-1.compute.internal"),
        "ip-10-0-0-1.eu-centra-bc2dd44b34"
    );
    assert_eq!(cluster_name("/my token"), "my-token-8c206f1916");
}

#[test]
fn values_have_the_syntax_of_go() {
    for (text, expected) in [("010", 8), ("0x1F", 31), ("-1", -1), ("+1_000", 1000), ("0b11", 3)] {
        assert_eq!(Value::parse(Kind::Integer, text), Ok(Value::Integer(expected)), "{text}");
    }
    for (text, ms) in
        [("0", 0), ("1h30m", 5_400_000), ("1.5s", 1500), (".5s", 500), ("-2.s", -2000)]
    {
        assert_eq!(Value::parse(Kind::Duration, text), Ok(Value::Nanoseconds(ms * 1_000_000)));
    }
    for (kind, texts) in [
        (Kind::Integer, ["", "08", "1_", "++1", "1e3", "18446744073709551616"]),
        (Kind::Duration, ["", "5", "1d", ".s", "1.2.3s", "2562048h"]),
        (Kind::Bool, ["", "yes", "tRUE", "2", " true", "on"]),
    ] {
        assert_eq!(texts.into_iter().find(|text| Value::parse(kind, text).is_ok()), None);
    }
}

#[test]
fn flags_become_these_settings() {
    let clients = "--listen-client-urls=https://127.0.0.1:1 --cert-file=c --key-file=k";
    let peers = "--listen-peer-urls=https://127.0.0.1:2 --peer-cert-file=c --peer-key-file=k";
    for (line, expected, warnings) in [
        ("", "election = \"1000ms..2000ms\"\n\n[limits]\nquota = 2147483648\n", 0),
        ("", "compaction = \"clients\"\n\n", 0),
        ("", "[auth]\nextend_tokens = true\ntoken_ttl = \"300s\"", 0),
        ("--heartbeat-interval=1 --election-timeout=5", "election = \"50ms..100ms\"", 2),
        ("--quota-backend-bytes=5120", "quota = 65536", 1),
        ("--quota-backend-bytes=-1", "quota = 1099511627776", 0),
        ("--max-concurrent-streams=100", "streams = 100", 0),
        ("--max-concurrent-streams=4294967295", "streams = 1048576", 0),
        ("--metrics=extensive", "grpc_histograms = true", 0),
        ("--bcrypt-cost=16", "bcrypt_cost = 16", 0),
        ("--bcrypt-cost=12", "bcrypt_cost = 12", 0),
        ("--max-request-bytes=1000", "request = 1000", 0),
        ("--max-request-bytes=10485760", "request_size = 10485760", 0),
        ("--max-request-bytes=104857600", "request_size = 33554432", 1),
        ("--max-txn-ops=5000", "txn_ops = 5000", 0),
        ("--auto-compaction-retention=2", "age = \"7200s\"\nsize = 2147483648", 0),
        ("--auto-compaction-retention=30m", "age = \"1800s\"", 0),
        (
            "--auto-compaction-retention=9 --auto-compaction-mode=revision",
            "revisions = 9\nrevisions_delay = \"5m\"",
            0,
        ),
        ("--auth-token=jwt,priv-key=k,ttl=3s --auth-token-ttl=9", "token_ttl = \"3s\"", 1),
        ("--cert-file=c --key-file=k --bcrypt-cost=4 --wal-dir= --proxy=off", "[auth]", 2),
        (&format!("{clients} --trusted-ca-file=ca"), "client_ca = \"ca\"\ncn_is_user = false", 0),
        (&format!("{clients} --client-cert-auth"), "\"{system}\"\ncn_is_user = true", 0),
        (&format!("{clients} --auto-tls"), "mode = \"on\"", 1),
        (
            &format!("{clients} --cipher-suites=TLS_RSA_WITH_RC4_128_SHA"),
            "min_version = \"1.3\"",
            1,
        ),
        (
            &format!("{clients} --cipher-suites=TLS_X,TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305"),
            "cipher_suites = [\"TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256\"]",
            0,
        ),
        (&format!("{clients} --client-crl-file=r --peer-client-cert-auth"), "key = \"k\"\n\n", 2),
        (&format!("{peers} --peer-cert-allowed-cn=a --peer-crl-file=r"), "client_auth = false", 1),
        (&format!("{peers} --client-cert-auth --trusted-ca-file=ca"), "mode = \"off\"\n\n", 1),
        (peers, "ca = \"{system}\"\nclient_auth = false", 0),
        (&format!("{peers} --peer-trusted-ca-file=ca"), "ca = \"ca\"\nclient_auth = true", 0),
    ] {
        let settings = parse(&Vec::from_iter(line.split_whitespace())).unwrap();
        let (translation, warned) = translate(settings).unwrap();
        let text = translation.document.text();
        assert!(text.contains(expected), "{line}:\n{text}");
        assert_eq!(warned.len(), warnings, "{line}: {warned:?}");
    }
}

#[test]
fn a_restart_keeps_the_listed_address_unless_the_member_has_moved() {
    for (advertised, expected) in [
        ("", "127.0.0.1:2380"),
        ("https://localhost:2380", "127.0.0.1:2380"),
        ("http://127.0.0.2:2380", "127.0.0.2:2380"),
    ] {
        let settings = parse(&["--initial-cluster=?", "--initial-advertise-peer-urls", advertised]);
        let address = Some("127.0.0.1:2380".to_owned());
        let membership = Membership { id: "s1".to_owned(), cluster: "c".to_owned(), address };
        let translation =
            Translation::new(settings.unwrap(), Contents::Member(membership), &mut Vec::new());
        assert_eq!(translation.unwrap().cluster.me.url.to_string(), format!("http://{expected}"));
    }
}

#[test]
fn an_error_of_the_server_names_the_flag_that_has_set_its_key_or_value() {
    let conflict = parse(&["--advertise-client-urls=http://localhost:2380"]).unwrap();
    let error = translate(conflict).unwrap_err().to_string();
    assert!(error.contains("--advertise-client-urls: localhost:2380 is already"), "{error}");

    let metrics = parse(&["--listen-metrics-urls=http://127.0.0.1:238"]).unwrap();
    let (translation, _) = translate(metrics).unwrap();
    let (address, source) = ("127.0.0.1:238".to_owned(), std::io::ErrorKind::AddrInUse.into());
    let error = hints::failure(ServeError::Listen { address, source }, &translation).to_string();
    assert!(error.starts_with("--listen-metrics-urls: cannot listen"), "{error}");
}

#[test]
fn the_advice_of_a_blocked_bootstrap_names_etcds_flags() {
    let (translation, _) = translate(parse(&["--name=s1"]).unwrap()).unwrap();
    let (me, peer) = (NodeId::new("s1").unwrap(), NodeId::new("s2").unwrap());
    for error in [
        BootstrapError::ServerListDiffers { peer },
        BootstrapError::ClusterNameDiffers { peer, found: "a".into(), wanted: "b".into() },
        BootstrapError::OutdatedDataDir { peer, me },
    ] {
        let text = Hints::new(&translation.cluster).reworded(&blocked_reason(&error));
        let has_our_terms = ["configuration", "kvctl", "--join"].iter().any(|it| text.contains(it));
        assert!(text.contains("--initial-cluster") && !has_our_terms, "{text}");
    }
}

#[test]
fn only_a_member_that_requests_to_join_is_advised_to_start_etcd() {
    let (translation, _) = translate(parse(&["--name=s1"]).unwrap()).unwrap();
    for kind in ["join-refused", "tls"] {
        let advice = "with `kvctl serve`, use its `addr`, not its `http`";
        let mut record = kvstore::server::Record::warning(kind, advice);
        Hints::new(&translation.cluster).reword(&mut record);
        assert_eq!(record.message.contains("start etcd"), kind == "join-refused", "{kind}");
    }
}

#[test]
fn a_bad_file_is_refused_with_its_line() {
    let level =
        |at: usize| format!("k{at}: &a{at} [{}]\n", vec![format!("*a{}", at - 1); 9].join(","));
    let aliases = format!("k0: &a0 x\n{}", (1..30).map(level).collect::<String>());
    for (text, expected) in [
        ("# nothing\n", "f: the file has no settings"),
        ("ETCD_NAME=s1", "f:1: expected `key: value`"),
        ("data-dir: a\nDATA-DIR: ''", "f:2: data-dir is already set by data-dir (f:1)"),
        ("owner: ops", "no key is a setting"),
        ("name: a\nETCD_DATA_DIR: a", "did you mean `data-dir`?"),
        ("name: a\netcd:\n  data-directory: a", "did you mean `data-dir`?"),
        ("name: a\ntls:\n  client-cert-auth: true", "did you mean `client-cert-auth`?"),
        ("name: a\nca-file: a", "did you mean `trusted-ca-file`?"),
        ("name: a\nauth_token: jwt", "did you mean `auth-token`?"),
        ("data_dir: a", "did you mean `data-dir`?"),
        ("client-transport-security:\n  ca-file: a", "did you mean `trusted-ca-file`?"),
        ("peer-transport-security:\n  peer-client-cert-auth: true", "mean `client-cert-auth`?"),
        ("peer-transport-security:\n  crl-file: a", "unknown key `crl-file`"),
        ("name: a\n---\nname: b", "f:3: the file contains a second YAML document"),
        ("name: a\n\0\nwal-dir: b", "f:2: the file contains a NUL byte"),
        ("client-cert-auth: true", "below `client-transport-security:`"),
        ("peer-transport-securty:\n  auto-tls: true", "did you mean `peer-transport-security`?"),
        ("client-transport-security:\n  allowed: [a]", "f:2: unknown key `allowed`"),
        ("\nheartbeat-interval: 1.5", "heartbeat-interval (f:2): invalid value"),
        ("name: &a [*a]", "inside its anchor"),
        (&"- ".repeat(100_000), "nested too deeply"),
        (&aliases, "too many values"),
    ] {
        let error = config_file::parse("f", text, &mut Vec::new()).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_key_that_protects_nothing_is_ignored_with_a_warning() {
    let text = "name: a\nname: b\nowner: ops\ncert-file: c\nclient-transport-security:\n  \
                cert-file: c\n  ca-file: ca\n  trusted-ca-file: ca";
    let mut warnings = Vec::new();
    assert_eq!(config_file::parse("f", text, &mut warnings).unwrap().text("name"), Some("b"));
    let keys = "name (f:1), owner (f:3), cert-file (f:4), ca-file (f:7)";
    assert_eq!(warnings, [format!("these keys are unknown or set again, and are ignored: {keys}")]);
}

#[test]
fn a_skipped_key_is_harmless_if_its_protection_is_in_effect() {
    let (clients, peers) = ("client-transport-security:\n  ", "peer-transport-security:\n  ");
    for (section, present, skipped) in [
        (peers, "trusted-ca-file: ca", "  peer-client-cert-auth: true"),
        (peers, "trusted-ca-file: ca", "peer-client-cert-auth: true"),
        (peers, "cert-file: c", "  peer-auto-tls: true"),
        (clients, "trusted-ca-file: ca", "  cert-auth: true"),
        (clients, "trusted-ca-file: ca", "client_cert_auth: true"),
        (clients, "cert-file: c", "auto-tls: true"),
    ] {
        let mut warnings = Vec::new();
        config_file::parse("f", &format!("{section}{present}\n{skipped}"), &mut warnings).unwrap();
        assert_eq!(warnings.len(), 1, "{skipped}");
        // The same setting for the other side protects nothing here.
        let other = if section == peers { clients } else { peers };
        let text = format!("{other}{present}\n{section}key-file: k\n{skipped}");
        assert!(config_file::parse("f", &text, &mut warnings).is_err(), "{text}");
    }
    for (value, starts) in [("TLS1.2", true), ("TLS1.3", false)] {
        for key in ["tls_min_version", &format!("{clients}tls-min-version")] {
            let parsed = config_file::parse("f", &format!("name: a\n{key}: {value}"), &mut vec![]);
            assert_eq!(parsed.is_ok(), starts, "{key}: {value}");
        }
    }
}

#[test]
fn the_same_peer_url_is_chosen_in_any_order() {
    let mut urls = ["http://127.0.0.1:2380", "http://192.0.2.1:7001", "http://192.0.2.1:2380"];
    for _ in 0..urls.len() {
        let list = format!("--initial-cluster=default={}", urls.join(",default="));
        urls.rotate_left(1);
        let advertised = format!("--initial-advertise-peer-urls={}", urls.join(","));
        let (translation, _) = translate(parse(&[list, advertised]).unwrap()).unwrap();
        assert_eq!(translation.cluster.me.url.address, "192.0.2.1:2380");
    }
}

#[test]
fn srv_records_name_the_members() {
    let settings = parse(&["--discovery-srv=example.com", "--discovery-srv-name=a"]).unwrap();
    let members = |own: &str| {
        discovery::members(&settings, &[kvstore::config::Url::parse(own).unwrap()], |name| {
            assert_eq!(name, "_etcd-server-ssl-a._tcp.example.com");
            Ok(vec!["LOCALHOST:2".to_owned(), "localhost:1".to_owned()])
        })
    };
    let (me, others) = members("https://127.0.0.1:2").unwrap();
    assert_eq!([&me.name, &others[0].name], ["srv_localhost-2", "srv_localhost-1"]);
    assert!(members("https://127.0.0.1:3").unwrap_err().to_string().contains("is not among"));
}

/// A flag with a value that is plausible for it, or one that is not.
fn setting() -> impl Strategy<Value = (&'static str, String)> {
    let honored = flags::all().filter(|flag| flag.group.treatment == Treatment::Honored);
    // That flag would send requests to a name server.
    let honored = honored.filter(|flag| flag.name != discovery::FLAG);
    select(Vec::from_iter(honored)).prop_flat_map(|flag| {
        let plausible: &[&str] = match flag.kind {
            Kind::Bool => &["true", "0"],
            Kind::Integer => &["0", "1", "100", "5000", "-1", "18446744073709551615"],
            Kind::Duration => &["0", "1ns", "5s", "-1s", "2562047h"],
            _ if flag.name.ends_with("-urls") => {
                &["http://127.0.0.1:1", "https://127.0.0.1:2", "https://[::1]:3,http://127.0.0.1:4"]
            }
            _ => &["a", "a=http://127.0.0.1:1", "revision", "TLS1.3", "1h", "9999999999999999999"],
        };
        let value = prop_oneof![9 => select(plausible).prop_map(str::to_owned), 1 => "(?s).{1,12}"];
        (Just(flag.name), value)
    })
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 1000,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn every_spelling_has_the_same_result(given in prop::collection::vec(setting(), 0..6)) {
        let result = |settings: Result<Settings, Failure>| {
            settings.and_then(translate).map(|(translation, _)| translation.printed())
        };
        let attached = given.iter().map(|(name, value)| format!("--{name}={value}"));
        let expected = result(parse(&Vec::from_iter(attached)));
        if let Err(error) = &expected {
            prop_assert!(error.to_string().contains("--"), "no flag is named: {error}");
        }
        let separate = given.iter().flat_map(|(name, value)| match flags::find(name).unwrap().kind {
            Kind::Bool => vec![format!("-{name}={value}")],
            _ => vec![format!("-{name}"), value.clone()],
        });
        prop_assert_eq!(&result(parse(&Vec::from_iter(separate))), &expected);

        let distinct: BTreeSet<&str> = given.iter().map(|(name, _)| *name).collect();
        let variable = |name: &str| format!("ETCD_{}", name.to_uppercase().replace('-', "_"));
        let variables = given.iter().map(|(name, value)| (variable(name).into(), value.into()));
        let mut settings = Settings::default();
        let merged = Variables::new(variables).merge_into(&mut settings).map(|()| settings);
        // An environment has each name only once.
        if distinct.len() == given.len() {
            prop_assert_eq!(result(merged).ok(), expected.ok());
        }
    }

    #[test]
    fn a_file_is_read_or_refused_by_name(
        pieces in prop::collection::vec(
            prop_oneof![
                "(name|log-outputs|peer-transport-security|auto-tls): ",
                "[\\[\\]{}:,\\n \"'#&*!|>?a-]{1,3}",
                "(?s).",
            ],
            0..12,
        )
    ) {
        if let Err(error) = config_file::parse("FILE", &pieces.concat(), &mut Vec::new()) {
            prop_assert!(error.to_string().contains("FILE:"), "{error}");
        }
    }
}

fn table(heading: &str, groups: &[Group]) -> String {
    let row = |group: &Group| {
        let mark = |name| if flags::FORMERLY_EXPERIMENTAL.contains(name) { "†" } else { "" };
        let names = group.flags.iter().map(|(name, _)| format!("`--{name}`{}", mark(name)));
        let accepted = match group.treatment {
            Treatment::Refused { unless: "" } => " empty |".to_owned(),
            Treatment::Refused { unless } => format!(" `{unless}` |"),
            _ => String::new(),
        };
        format!("| {} |{accepted} {} |\n", Vec::from_iter(names).join(", "), group.note)
    };
    let rule = "|---".repeat(heading.matches('|').count() - 1);
    format!("{heading}\n{rule}|\n{}", groups.iter().map(row).collect::<String>())
}

#[test]
fn the_reference_has_the_tables_of_flags() {
    let names: BTreeSet<&str> = flags::all().map(|flag| flag.name).collect();
    assert_eq!(names.len(), flags::all().count(), "a flag is listed twice");
    let mut page = tidy::Page::read("docs/reference/ETCD_FLAGS.md");
    for (heading, groups) in [
        ("| Flag | Setting |", flags::HONORED),
        ("| Flag | Reason |", flags::IGNORED),
        ("| Flag | Accepted value | Alternative |", flags::REFUSED),
    ] {
        let text = &mut page.text;
        let start = text.find(heading).unwrap();
        let end = text[start..].find("\n\n").map_or(text.len(), |at| start + at + 1);
        text.replace_range(start..end, &table(heading, groups));
    }
    page.assert_up_to_date();
}

fn with_own(flags: &str, variables: &[(&str, &str)]) -> Result<Translation, Failure> {
    let mut settings = parse(&Vec::from_iter(flags.split_whitespace()))?;
    let variables = variables.iter().map(|(name, value)| (name.into(), value.into()));
    settings.own = OwnSettings::read(variables, &mut Vec::new())?;
    Ok(translate(settings)?.0)
}

#[test]
fn own_settings_replace_defaults_but_no_flag() {
    let variables = [
        ("KVCTL_LIMITS_QUOTA", "8GiB"),
        ("KVCTL_LIMITS_CONNECTIONS", "77"),
        ("KVCTL_WAL_DISK", "thread"),
        ("KVCTL_HTTP_ALLOWED_HOSTS", "a, b"),
        ("KVCTL_HTTP_JSON_APIS", "false"),
    ];
    let config = with_own("--auto-compaction-retention=1", &variables).unwrap().configuration();
    let config = config.unwrap();
    assert_eq!((config.history.quota_bytes, config.history.bytes_max), (Some(8 << 30), 8 << 30));
    assert_eq!((config.limits.connections_max, config.http.json_apis), (Some(77), false));
    assert_eq!(config.http.allowed_hosts, ["a", "b"]);

    for (flags, variable, value, expected) in [
        ("--quota-backend-bytes=0", "KVCTL_LIMITS_QUOTA", "1GiB", "with --quota-backend-bytes"),
        ("--unsafe-no-fsync=false", "KVCTL_RAFT_FSYNC", "unsafe-never", "with --unsafe-no-fsync"),
        ("--corrupt-check-time=1m", "KVCTL_NODE_COMPARE_EVERY", "1s", "follows from etcd's flags"),
        ("", "KVCTL_WAL_DIR", "wal", "use --wal-dir"),
        ("", "KVCTL_LIMITS_CACHE", "1\n[tls]", "\"cache\" in limits cannot be"),
    ] {
        let error = with_own(flags, &[(variable, value)]).unwrap_err().to_string();
        assert!(error.contains(variable) && error.contains(expected), "{error}");
    }
}

#[test]
fn the_flags_of_own_settings_exist() {
    let settings = kvstore::config::Config::default().settings(None);
    for (name, flags) in own_settings::FLAGS {
        assert!(settings.iter().any(|it| it.name == name), "{name}");
        assert!(flags.iter().all(|flag| flags::find(flag).is_some()), "{flags:?}");
    }
}
