//! `import` of what etcd and Consul export. The fixtures are the output of etcdctl 3.4.23 and
//! 3.7.4, of etcd's JSON gateway, and of Consul 1.7.3.

use std::fs;
use std::io::Write;
use std::time::Duration;

use serde_json::{Value, json};
use verify::cluster::{Background, Cluster, Settings, eventually};

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const LIMIT: Duration = Duration::from_secs(50);

/// `etcdctl get '' --prefix -w json`. Both versions print the same form, also with `--hex`.
const ETCD: &str = concat!(
    r#"{"header":{"cluster_id":4646607552469483174,"member_id":16454844532202284273,"revision":6,"#,
    r#""raft_term":2},"kvs":[{"key":"ZW1wdHk=","create_revision":3,"mod_revision":3,"version":1},"#,
    r#"{"key":"bG9jaw==","create_revision":6,"mod_revision":6,"version":1,"value":"bWU=","#,
    r#""lease":2662087741785497865},{"key":"cA==","create_revision":2,"mod_revision":2,"#,
    r#""version":1,"value":"ODA4MQ=="},{"key":"/g==","create_revision":4,"mod_revision":4,"#,
    r#""version":1,"value":"AP8K"},{"key":"/w==","create_revision":5,"mod_revision":5,"#,
    r#""version":1,"value":"eA=="}],"count":5}"#,
    "\n"
);
const ETCD_NOTHING: &str = concat!(
    r#"{"header":{"cluster_id":4646607552469483174,"member_id":16454844532202284273,"revision":6,"#,
    r#""raft_term":2}}"#,
    "\n"
);
const ETCD_KEYS_ONLY: &str = concat!(
    r#"{"header":{"cluster_id":4646607552469483174,"member_id":16454844532202284273,"revision":6,"#,
    r#""raft_term":2},"kvs":[{"key":"ZW1wdHk=","create_revision":3,"mod_revision":3,"version":1},"#,
    r#"{"key":"bG9jaw==","create_revision":6,"mod_revision":6,"version":1},{"key":"cA==","#,
    r#""create_revision":2,"mod_revision":2,"version":1},{"key":"/g==","create_revision":4,"#,
    r#""mod_revision":4,"version":1},{"key":"/w==","create_revision":5,"mod_revision":5,"#,
    r#""version":1}],"count":5}"#,
    "\n"
);
/// A request with `"limit":4`.
const GATEWAY_PAGE: &str = concat!(
    r#"{"header":{"cluster_id":"4646607552469483174","member_id":"16454844532202284273","#,
    r#""revision":"6","raft_term":"2"},"kvs":[{"key":"ZW1wdHk=","create_revision":"3","#,
    r#""mod_revision":"3","version":"1"},{"key":"bG9jaw==","create_revision":"6","#,
    r#""mod_revision":"6","version":"1","value":"bWU=","lease":"2662087741786704903"},"#,
    r#"{"key":"cA==","create_revision":"2","mod_revision":"2","version":"1","value":"ODA4MQ=="},"#,
    r#"{"key":"/g==","create_revision":"4","mod_revision":"4","version":"1","value":"AP8K"}],"#,
    r#""more":true,"count":"5"}"#
);
const GATEWAY_COUNT: &str = concat!(
    r#"{"header":{"cluster_id":"4646607552469483174","member_id":"16454844532202284273","#,
    r#""revision":"6","raft_term":"2"},"count":"5"}"#
);
/// `consul kv export`.
const CONSUL: &str = r#"[
	{
		"key": "app/",
		"flags": 0,
		"value": ""
	},
	{
		"key": "app/flagged",
		"flags": 42,
		"value": "eA=="
	},
	{
		"key": "app/ü\u003c\"",
		"flags": 0,
		"value": "AP8K"
	},
	{
		"key": "p",
		"flags": 0,
		"value": "ODA4MQ=="
	}
]
"#;
/// `GET /v1/kv/app?recurse`, without white space.
const CONSUL_API: &str = concat!(
    r#"[{"LockIndex":0,"Key":"app/","Flags":0,"Value":null,"CreateIndex":13,"ModifyIndex":13},"#,
    r#"{"LockIndex":0,"Key":"app/flagged","Flags":42,"Value":"eA==","CreateIndex":14,"#,
    r#""ModifyIndex":14}]"#
);

fn started() -> Cluster {
    let mut cluster = Cluster::with(KVCTL, &Settings { servers: 1, ..Settings::default() });
    cluster.start_all();
    cluster.leader();
    cluster
}

fn write(cluster: &Cluster, content: impl AsRef<[u8]>) {
    fs::write(cluster.directory().join("in"), content).unwrap();
}

fn printed(cluster: &Cluster, line: &str) -> String {
    cluster.sh(line).expect_code(0).stdout
}

/// Deletes all keys, and returns them with their values, in the fields of an export.
fn take_all(cluster: &Cluster) -> Value {
    let exported = printed(cluster, "kvctl export");
    printed(cluster, "kvctl del --prefix '' --yes");
    let entry = |line| {
        let mut fields: serde_json::Map<String, Value> = serde_json::from_str(line).unwrap();
        fields.retain(|name, _| name.starts_with("key") || name.starts_with("value"));
        fields
    };
    exported.lines().map(entry).collect()
}

fn etcd_keys() -> Value {
    json!([
        { "key": "empty", "value": "" },
        { "key": "p", "value": "8081" },
        { "key_hex": "fe", "value_b64": "AP8K" },
        { "key_hex": "ff", "value": "x" },
    ])
}

#[test]
fn a_keys_only_response_is_refused_after_a_complete_one() {
    let cluster = Cluster::started(crate::http_cluster::PROGRAM, 1);
    let input = br#"{"header":{},"kvs":[{"key":"YQ==","value":"MQ=="}]}
        {"header":{},"kvs":[{"key":"YQ=="},{"key":"Yg=="}]}"#;
    let run = cluster.kvctl_with_input(&["import", "-", "--timeout", "60s"], input);
    assert!(run.code != Some(0) && run.stderr.contains("--keys-only"), "{}", run.stderr);
    assert_ne!(cluster.kvctl(&["get", "a"]).stdout, "\n");
}

#[test]
fn the_output_of_etcdctl_is_imported_byte_for_byte() {
    let cluster = started();
    let mut sorted: Value = serde_json::from_str(ETCD).unwrap();
    sorted.sort_all_objects();
    let windows = format!("\u{feff}{sorted:#}").replace('\n', "\r\n");
    let forms: [Vec<u8>; 4] = [
        ETCD.into(),
        [ETCD_NOTHING, ETCD, ETCD_NOTHING].concat().into(),
        format!("[{ETCD}]").into(),
        windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
    ];
    for (form, command) in
        forms.iter().zip(["kvctl import in", "cat in | kvctl import -"].repeat(2))
    {
        write(&cluster, form);
        let done = cluster.sh(command).expect_text(5, "--skip-leased");
        assert_eq!(
            done.stdout,
            "imported 5 entries: 4 created, 0 replaced, 1 with a lease skipped\n"
        );
        assert_eq!(take_all(&cluster), etcd_keys());
    }
    write(&cluster, GATEWAY_PAGE);
    cluster.sh("cat in | kvctl import - -q").expect_text(1, "only some of the requested keys");
    cluster.sh("kvctl import in --allow-partial --skip-leased").expect_code(0);
    assert_eq!(take_all(&cluster), json!(etcd_keys().as_array().unwrap()[..3]));
    write(&cluster, [GATEWAY_PAGE, ETCD].concat());
    let pages = cluster.sh("kvctl import in --dry-run --skip-leased -o json").expect_code(0);
    assert_eq!((&pages.json()["format"], &pages.json()["lines"]), (&json!("etcd"), &json!(9)));
    assert!(!pages.stderr.contains("only some"), "{}", pages.stderr);
    write(&cluster, ETCD_NOTHING);
    cluster.sh("kvctl import in").expect_text(0, "the input is empty");
}

#[test]
fn the_export_of_consul_is_imported_byte_for_byte() {
    let cluster = started();
    let keys = [
        json!({ "key": "app/", "value": "" }),
        json!({ "key": "app/flagged", "value": "x" }),
        json!({ "key": "app/ü<\"", "value_b64": "AP8K" }),
        json!({ "key": "p", "value": "8081" }),
    ];
    for (export, keys) in [(CONSUL, &keys[..]), (CONSUL_API, &keys[..2])] {
        write(&cluster, export);
        cluster.sh("kvctl import in").expect_text(2, "`app/flagged` has the flags 42");
        assert_eq!(take_all(&cluster), json!([]));
        printed(&cluster, "kvctl import - --drop-flags < in");
        assert_eq!(take_all(&cluster), json!(keys));
    }
}

#[test]
fn the_locks_of_etcd_and_consul_are_skipped_without_an_error() {
    let cluster = started();
    let consul = r#"[{"key":"job/.lock","flags":3304740253564472344,"value":""},
        {"key":"rounded/.lock","flags":3304740253564472300,"value":""},
        {"key":"semaphore/.lock","flags":16210313421097356768,"value":"e30="},
        {"Key":"leader","Flags":0,"Value":"bWU=","Session":"adf4238a"}]"#;
    // The key is `job/24f1a5f0c8d9e909`.
    let etcd = r#"{"kvs":[{"key":"am9iLzI0ZjFhNWYwYzhkOWU5MDk=","lease":2662091308333132041}]}"#;
    for (export, skipped) in [(consul, 4), (etcd, 1)] {
        write(&cluster, export);
        let done = cluster.sh("kvctl import in -o json").expect_code(0).json();
        assert_eq!((&done["created"], &done["skipped_leases"]), (&json!(0), &json!(skipped)));
    }
}

#[test]
fn a_bad_export_is_refused_with_its_position_before_anything_is_written() {
    let cluster = started();
    let lossy = CONSUL.replace(r#""app/""#, r#""\ufffd""#).replace(r#""p""#, r#""\ufffd""#);
    let large = CONSUL.replace("ODA4MQ==", &"AAAA".repeat((512 << 10) + 1));
    let cases = [
        (&ETCD[..300], "in, line 1, column 300 (entry 3): incomplete JSON"),
        (&ETCD.replace("AP8K", "A P"), "(entry 4): `value` is not valid base64"),
        (&ETCD.replace("/w==", ""), "(entry 5): the key is empty"),
        (&ETCD.replace("count", "deleted"), "(after entry 5): etcd's response to a get has no"),
        (&[ETCD, "Error: timeout"].concat(), "line 2, column 1 (after entry 5): invalid JSON"),
        (ETCD_KEYS_ONLY, "none of 5 keys has a value"),
        (r#"{"kvs":[{"key":"cA==","version":1}]}"#, "the only key of a response has no value"),
        (&[ETCD, r#"{"kvs":[{"key":"cA=="}]}"#, ETCD].concat(), "the only key of a response"),
        (GATEWAY_PAGE, "only some of the requested keys"),
        (r#"{"key":"cA==","create_revision":2,"value":"ODA4MQ=="}"#, "stored without decoding"),
        (GATEWAY_COUNT, "the response has a count, but no keys"),
        (&large, "line 21, column 2 (entry 4): the value is too large"),
        (&lossy, "(entry 4): Consul has exported different keys as"),
        (&CONSUL.replace("42,", r#"42,"namespace":"b","#), "(entry 2): the keys are from several"),
        (r#"[{"key":"cA==","version":1}]"#, "(entry 1): unknown field `version`\n"),
        (r#"[{"key":"p","value":"8081"}]"#, "(entry 1): missing field `flags`"),
        (r#"{"key":"p","flags":0,"value":"ODA4MQ=="}"#, "jq --slurp"),
    ];
    for (content, words) in cases {
        write(&cluster, content);
        cluster.sh("kvctl import in --drop-flags").expect_text(2, words);
    }
    write(&cluster, ETCD_KEYS_ONLY);
    cluster.sh("cat in | kvctl import -").expect_text(2, "nothing was written");
    assert_eq!(printed(&cluster, "kvctl export"), "");
    assert!(printed(&cluster, "kvctl import in --allow-empty-values").contains("5 created"));
}

#[test]
fn a_piped_document_is_written_as_it_arrives_and_can_be_resumed() {
    let cluster = started();
    let mut import =
        Background::start(KVCTL, cluster.directory(), "kvctl import - --skip-unchanged");
    let head = &ETCD[..ETCD.find("/g==").unwrap()];
    import.child.stdin.as_mut().unwrap().write_all(head.as_bytes()).unwrap();
    eventually("entry 3", LIMIT, || (cluster.sh("kvctl get p").stdout == "8081\n").then_some(()));
    drop(import.child.stdin.take());
    assert_eq!(import.wait(), Some(1));
    import.wait_for_text("entries 1 to 3 were written");
    import.wait_for_text("import - --skip-unchanged --from-entry 4");
    write(&cluster, ETCD);
    let done = printed(&cluster, "cat in | kvctl import - --from-entry 4");
    assert_eq!(done, "imported 2 entries: 2 created, 0 replaced\n");
    assert_eq!(take_all(&cluster), etcd_keys());
    cluster.sh("kvctl import in --from-entry 7").expect_text(2, "ends at entry 5");
}

#[test]
fn unchanged_keys_keep_their_revision_unless_they_have_a_lease() {
    let cluster = started();
    // A transaction cannot hold a value of the second size twice.
    for (prefix, value) in [("small", "1".to_owned()), ("large", "1".repeat(1025 << 10))] {
        let line =
            |key| format!("{}\n", json!({ "key": format!("{prefix}/{key}"), "value": value }));
        write(&cluster, line("same"));
        fs::write(cluster.directory().join("value"), &value).unwrap();
        printed(&cluster, &format!("kvctl import in && kvctl set {prefix}/other 0"));
        printed(&cluster, &format!("kvctl set {prefix}/leased --ttl 1h - < value"));
        let get = |key| cluster.sh(&format!("kvctl get {prefix}/{key} -o json")).json();
        let before = get("same")["mod_revision"].as_u64().unwrap();
        write(&cluster, ["same", "other", "leased", "new"].map(line).concat());
        for options in ["--dry-run", ""] {
            let done = printed(&cluster, &format!("kvctl import in --skip-unchanged {options}"));
            assert!(done.ends_with("4 lines: 1 created, 2 replaced, 1 unchanged\n"), "{done}");
        }
        assert_eq!(get("same")["mod_revision"], before);
        assert!(get("leased")["lease"].is_null() && get("other")["value"] == value);
        let again = printed(&cluster, "kvctl import in --skip-unchanged");
        assert!(again.ends_with("0 created, 0 replaced, 4 unchanged\n"), "{again}");
        let next = cluster.sh("kvctl set next 1 -o json").json();
        assert_eq!(next["revision"], before + 6);
    }
}
