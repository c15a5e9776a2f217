//! `kvctl txn` with real servers: both forms, their mistakes, exit codes and repetitions.

use std::fs;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use verify::cluster::{Cluster, Run, clean_command, eventually, run};

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const LIMIT: Duration = Duration::from_secs(60);

fn txn(cluster: &Cluster, options: &[&str], input: impl AsRef<[u8]>) -> Run {
    cluster.kvctl_with_input(&[&["txn", "--timeout=30s"], options].concat(), input.as_ref())
}

#[track_caller]
fn printed(cluster: &Cluster, line: &str) -> String {
    cluster.kvctl(&line.split(' ').collect::<Vec<_>>()).expect_code(0).stdout
}

/// One server, which has applied this transaction.
fn holding(keys: &str) -> Cluster {
    let cluster = Cluster::started(KVCTL, 1);
    txn(&cluster, &[], keys).expect_code(0);
    cluster
}

#[test]
fn both_examples_of_the_help_work_in_every_encoding() {
    let cluster = holding("set app/port 80; set app/host db1");
    let help = printed(&cluster, "help txn");
    for beginning in ["  if value(", "  {\"if\""] {
        let text = help.split("\n\n").find(|part| part.starts_with(beginning)).unwrap();
        let windows = format!("\u{feff}{}\r\n", text.replace('\n', "\r\n"));
        let utf16 = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for input in [text.as_bytes().to_vec(), windows.into_bytes(), utf16] {
            printed(&cluster, "set app/lock free");
            let first = txn(&cluster, &[], &input).expect_code(0);
            assert_eq!(first.stdout, "app/lock set to taken\napp/port set to 8081\ndb1\n");
            assert_eq!(txn(&cluster, &["-"], &input).expect_code(9).stdout, "taken\n");
        }
    }
}

#[test]
fn comparisons_decide_the_exit_code() {
    let cluster = holding("set a/1 x; set a/2 x; set 'b (c)' then");
    for (code, conditions) in [
        (0, "value(a/1)==x"),
        (0, "val(\"a/1\") != \"y\" && ver(a/1)<2;"),
        (0, "\n create(a/1) = 2 # it's new\n and\n mod ( a/1 )\n > 1\n"),
        (0, "VALUE('b (c)') = 'then' AND lease(a/1) = 0"),
        (0, "value(--prefix a/) = x and mod_revision(--range a z) < 3"),
        (0, "create_revision(none) = 0 and version(z --prefix) = 0"),
        (5, "value(--range a z) = x"),
        (5, "value(none) != x"),
        (5, "value(a/1) = x and lease(a/1) = 1f"),
    ] {
        let run = txn(&cluster, &[], format!("if {conditions} then get a/1"));
        assert_eq!(run.code, Some(code), "{conditions}: {}", run.stderr);
    }
    let text = "if version(c) > 0 then del c else put c 1";
    let run = txn(&cluster, &["-o", "json"], text).expect_code(9);
    assert_eq!((&run.json()["succeeded"], &run.json()["revision"]), (&json!(false), &json!(3)));
    assert!(run.stderr.contains(r#""kind":"else_ran""#), "{}", run.stderr);
}

#[test]
fn reads_are_printed_as_the_single_commands_print_them() {
    let cluster = holding("set a/1 'x\ty'; set a/2 -5; set b ''");
    let reads = [
        "get a/1",
        "get a/ --prefix",
        "get --range a c --reverse --keys-only --limit=3",
        "get --prefix a --count",
    ];
    for format in ["text", "table", "value", "jsonl", "json"] {
        let single = reads.map(|read| printed(&cluster, &format!("{read} -o {format}")));
        let run = txn(&cluster, &["-o", format], reads.join("\n")).expect_code(0);
        if format == "json" {
            let single = single.map(|text| serde_json::from_str::<Value>(&text).unwrap());
            assert_eq!(run.json()["results"], json!(single));
        } else {
            assert_eq!(run.stdout, single.concat());
        }
    }
    let run = txn(&cluster, &[], "del b; get b; del b; delete --prefix a/").expect_code(0);
    assert_eq!(run.stdout, "b deleted\n2 keys deleted\n");
    assert_eq!(run.stderr, "kvctl: there is no key `b`\n".repeat(2));
    assert_eq!(txn(&cluster, &["-o", "json"], "get b").json()["results"][0]["missing"], true);
}

#[test]
fn values_are_quoted_as_in_a_shell_or_come_from_files() {
    let cluster = holding("set k old");
    fs::write(cluster.directory().join("my file"), "content").unwrap();
    for (typed, value) in [
        (r#"'it'\''s'" \"a\" \$b; #c""#, r#"it's "a" $b; #c"#),
        ("\\\n a#b(c)=d # a comment", "a#b(c)=d"),
        ("'two\n“lines”'", "two\n“lines”"),
        ("'else'", "else"),
        ("-- --count", "--count"),
        ("--file 'my file'", "content"),
        ("@daily --literal", "@daily"),
    ] {
        let run = txn(&cluster, &["-q", "--read-files"], format!("set k {typed}\nget k"));
        assert_eq!(run.expect_code(0).stdout, format!("{value}\n"));
    }
    let bytes = json!({ "then": [
        { "op": "set", "key_hex": "ff00", "value_b64": "/wA=" },
        { "op": "get", "prefix_hex": "ff", "limit": 1 },
    ]});
    let run = txn(&cluster, &["-o", "json"], bytes.to_string()).expect_code(0);
    assert_eq!(run.json()["results"][1]["entries"][0]["value_b64"], "/wA=");
    assert_eq!(txn(&cluster, &["--yes"], "del --prefix ''").stdout, "2 keys deleted\n");
}

#[test]
fn a_mistake_names_its_place_and_the_way_before_any_server_is_asked() {
    let stopped = Cluster::new(KVCTL, 1);
    let too_many = "get a\n".repeat(129);
    for (input, line, column, way) in [
        ("", 1, 1, "is empty"),
        ("# nothing\n", 1, 1, "is empty"),
        ("if version(a) >= 1 then get a", 1, 15, "write `> 4`"),
        ("if ver(a) = 1 or ver(b) = 1 then get a", 1, 15, "two transactions"),
        ("if version(a) = one then get a", 1, 17, "not a non-negative integer"),
        ("if value(a) =\nthen get a", 1, 14, "expected a value to compare with"),
        ("if value(a) = 1\nset a 2", 2, 1, "`and` or `then`"),
        ("if value(a = 1 then get a", 1, 4, "no closing `)`"),
        ("if exists(a) then get a", 1, 4, "version(KEY) > 0"),
        ("mod(\"a\") > \"0\"\n\nput a 1\n\nput b 1\n\n", 1, 1, "etcdctl"),
        ("\nput a 1\n\nput b 1\n\n", 2, 1, "etcdctl"),
        ("set a 1\n  set a 2", 2, 3, "written twice"),
        ("set ä 1; del --prefix ä", 1, 10, "written twice"),
        (&too_many, 129, 1, "more than 128"),
        ("get --range b a", 1, 1, "lower key first"),
        ("set a “b c”", 1, 7, "curly quote"),
        ("set a 'b\nget a", 1, 7, "not closed"),
        ("set a b c", 1, 9, "unexpected argument"),
        ("set colour #fff", 1, 1, "starts with #"),
        ("set a -", 1, 7, "--literal"),
        ("set a @daily", 1, 7, "--literal"),
        ("set a '@kv.toml'", 1, 7, "--literal"),
        ("set a 1 --if-absent", 1, 9, "version(KEY) = 0"),
        ("get a --rev 2", 1, 7, "reads the current revision"),
        ("del --prefix ''", 1, 1, "--yes"),
        ("get a else get b", 1, 12, "can never run"),
        ("{}", 1, 1, "is empty"),
        ("[]", 1, 1, "one object"),
        (r#"{"when":[]}"#, 1, 7, "unknown field `when`"),
        (r#"{"if":[],}"#, 1, 10, "trailing commas"),
        (r#"{"if":[{"key":"a","key":"b"}]}"#, 1, 28, "duplicate field `key`"),
        (r#"{"if":[{"key":"a","value":"1","version":1}]}"#, 1, 8, "exactly one of"),
        ("{\"then\":[\n {\"op\":\"del\",\"key\":\"a\",\"ttl\":1}]}", 2, 2, "unknown field `ttl`"),
        (r#"{"then":[{"op":"set","key":"a","value":1}]}"#, 1, 10, "in quotes"),
    ] {
        let told = txn(&stopped, &[], input).expect_code(2).stderr;
        let place = format!("line {line}, column {column}: ");
        assert!(told.contains(&place) && told.contains(way), "{input}\n{told}");
    }
    assert!(txn(&stopped, &[], b"set a f\xfcr").expect_code(2).stderr.contains("as UTF-8"));
}

#[test]
fn a_closed_pipe_does_not_hide_the_branch() {
    let cluster = holding("set a 1");
    let failing = "if value(a) = 2 then get a";
    for (code, text) in [(0, "get a"), (5, failing), (9, &format!("{failing} else get a"))] {
        let (_, closed) = std::io::pipe().unwrap();
        let mut command = clean_command(KVCTL);
        command.env("KVCTL_CONFIG", cluster.config()).args(["txn", "-o", "json", "--text", text]);
        assert_eq!(command.stdout(closed).output().unwrap().status.code(), Some(code));
    }
}

#[test]
fn results_may_be_larger_than_a_frame() {
    let cluster = holding("set z last");
    let value = "x".repeat(900_000);
    let mut expected = String::new();
    for number in 0..6 {
        let key = format!("big/{number}");
        cluster.kvctl_with_input(&["set", &key, "-"], value.as_bytes()).expect_code(0);
        expected += &format!("{key}\t{value}\n");
    }
    let run = txn(&cluster, &[], "get --prefix big/; del --prefix big/; get z").expect_code(0);
    assert!(run.stdout == expected + "6 keys deleted\nlast\n", "{}", run.stderr);
}

#[test]
fn the_shell_takes_a_file_or_one_line() {
    let cluster = holding("set a 1");
    fs::write(cluster.directory().join("f.txn"), "set b 2").unwrap();
    let lines = b"txn f.txn\ntxn if value(a) = 1 then set a 'x; y'; get b\ntxn\n";
    let run = cluster.kvctl_with_input(&["shell"], lines).expect_code(2);
    assert_eq!(run.stdout, "b set to 2\na set to x; y\n2\n");
    assert!(run.stderr.contains("specify a file"), "{}", run.stderr);
}

/// Runs the repetition that an error names, through a shell.
fn repeat(cluster: &Cluster, told: &str) -> Run {
    let (_, line) = told.split_once("applied at most once):  ").expect(told);
    let mut shell = clean_command("sh");
    shell.env("KVCTL_CONFIG", cluster.config()).env("KVCTL_TIMEOUT", "30s");
    run(shell, &["-c", &format!("kvctl() {{ '{KVCTL}' \"$@\"; }}\n{line}")], b"")
}

/// Runs a transaction that cannot be committed until Ctrl-C (130) or its timeout (8) ends it, and
/// returns its stderr.
fn unanswered(cluster: &Cluster, input: &str, code: i32) -> String {
    let path = cluster.directory().join("input");
    fs::write(&path, input).unwrap();
    let run = cluster.without_quorum(|leader| {
        let logged = || {
            let log = cluster.kvctl_at(leader, &["log", "s1"]).expect_code(0);
            log.stdout.matches("counter").count()
        };
        let before = logged();
        let mut command = clean_command(KVCTL);
        command.args(["txn", "-"]).env("KVCTL_ENDPOINTS", leader.to_string());
        let timeout = if code == 130 { "1m" } else { "1s" };
        command.env("TMPDIR", cluster.directory()).env("KVCTL_TIMEOUT", timeout);
        command.stdin(fs::File::open(&path).unwrap()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        eventually("its entry or its end", LIMIT, || match child.try_wait().unwrap() {
            Some(_) => Some(()),
            None => (code == 130 && logged() > before)
                .then(|| kill_process(Pid::from_child(&child), Signal::INT).unwrap()),
        });
        let ended = child.wait_with_output().unwrap();
        let stderr = String::from_utf8(ended.stderr).unwrap();
        Run { code: ended.status.code(), stdout: String::new(), stderr }
    });
    run.expect_code(code).stderr
}

#[test]
fn a_repetition_works_as_printed_and_gives_the_first_reads() {
    let short = "if version(counter) = 0 then get a\nelse get a; set counter \"it's $5\"\n";
    let long = format!("# {}\n{short}", "x".repeat(2000));
    for (input, code) in [(short, 8), (&long, 130)] {
        let cluster = Cluster::with_fixed_leader(KVCTL);
        txn(&cluster, &[], "set a first; set counter 0").expect_code(0);
        let told = unanswered(&cluster, input, code);
        // Another leader must recognize the repetition too.
        cluster.transfer_leadership("s2");
        let expected = "first\ncounter set to it's $5\n";
        assert_eq!(repeat(&cluster, &told).expect_code(9).stdout, expected);

        let later = txn(&cluster, &["-o", "json"], "set a second; del counter").expect_code(0);
        assert_eq!(repeat(&cluster, &told).expect_code(9).stdout, expected);
        printed(&cluster, &format!("compact {}", later.json()["revision"]));
        let late = repeat(&cluster, &told).expect_code(9);
        assert!(
            late.stdout.is_empty() && late.stderr.contains("results were compacted"),
            "{late:?}"
        );
        cluster.kvctl(&["get", "counter"]).expect_code(4);
    }
}

/// Runs `set k WORD` in a transaction and in the shell, and checks the value and the warning.
#[track_caller]
fn assert_stored(cluster: &Cluster, word: &str, value: &str, warning: Option<&str>) {
    for command in ["txn", "shell"] {
        let input = format!("set k {word}\nget k\n");
        let run = cluster.kvctl_with_input(&[command, "--timeout=30s"], input.as_bytes());
        let run = run.expect_code(0);
        assert_eq!(run.stdout.lines().last(), Some(value), "{command}: {word}");
        match warning {
            Some(text) => assert!(run.stderr.contains(text), "{command}: {word}: {}", run.stderr),
            None => assert_eq!(run.stderr, "", "{command}: {word}"),
        }
    }
}

#[test]
fn json_is_stored_verbatim_and_other_lost_quotes_are_reported() {
    let cluster = holding("set k old");
    for json in [r#"{"a":"b"}"#, r#"["x", {"it's": "a; b #\n“c”"}]"#, "[]", r#"{ "n": 1e999 }"#]
    {
        assert_stored(&cluster, json, json, None);
    }
    for (word, value) in [
        (r#"'{"a":"b"}'"#, r#"{"a":"b"}"#),
        (r#""{\"a\":\"b\"}""#, r#"{"a":"b"}"#),
        (r#"\{\"a\":\"b\"\}"#, r#"{"a":"b"}"#),
        (r"'^\d+$'", r"^\d+$"),
        (r#"'it'"'"'s'\ ok"#, "it's ok"),
        (r#"name="a b""#, "name=a b"),
        ("user:'42'", "user:42"),
        ("[::1]:80", "[::1]:80"),
    ] {
        assert_stored(&cluster, word, value, None);
    }
    for (word, value, suggestion) in [
        (r"^\d+$", "^d+$", r"single quotes: '^\d+$'"),
        (r"C:\Users", "C:Users", r"single quotes: 'C:\Users'"),
        (r#""{"a":"b"}""#, "{a:b}", r#"single quotes: '{"a":"b"}'"#),
        (r#"{"a":"b",}"#, "{a:b,}", r#"single quotes: '{"a":"b",}'"#),
        (r#"name="x""#, "name=x", r#"single quotes: 'name="x"'"#),
        ("{'a':1}", "{a:1}", "single quotes"),
    ] {
        assert_stored(&cluster, word, value, Some(suggestion));
    }
}

#[test]
fn json_is_verbatim_in_conditions_too_and_a_failed_condition_is_named() {
    let cluster = holding(r#"set j {"a":"(b)"};set n 1"#);
    txn(&cluster, &[], r#"if value(j) = {"a":"(b)"} then get j"#).expect_code(0);
    let script = b"# it's a comment\nset j [\"c\"] --if-value={\"a\":\"(b)\"}\ncas j [\"c\"] d\n";
    cluster.kvctl_with_input(&["shell"], script).expect_code(0);
    let run = txn(&cluster, &[], "if version(n) > 0 and\nvalue(j) = a\\.b then get j");
    run.expect_text(5, "line 2: `a\\.b` was read as `a.b`").expect_text(5, "  version(n) > 0");
    cluster.kvctl(&["set", "n", "2", "--if-absent"]).expect_text(5, "the key does not exist");
    cluster.kvctl(&["cas", "n", "7", "8"]).expect_text(5, "has the value `7`");
    cluster.kvctl(&["del", "n", "--if-rev", "99"]).expect_text(5, "at revision 99");
}

#[test]
fn a_transaction_that_only_reads_writes_no_log_entry() {
    let cluster = Cluster::started(KVCTL, 3);
    // Comparisons of this many bytes are evaluated on a helper thread.
    for number in 0..9 {
        let key = format!("big/{number}");
        cluster.kvctl_with_input(&["set", &key, "-"], &vec![b'v'; 1 << 20]).expect_code(0);
    }
    let token = txn(&cluster, &["-o", "json"], "set a 1").json()["revision"].to_string();
    let follower = cluster.server(&cluster.follower()).address();
    let read = |code, options: &[&str], text| {
        let arguments = [&["txn", "--timeout=30s", "--text", text], options].concat();
        cluster.kvctl_at(follower, &arguments).expect_code(code).stdout
    };
    assert_eq!(read(0, &[], "if value(a) = 1 then get a"), "1\n");
    assert_eq!(read(9, &[], "if value(a) = 2 then get b else get a"), "1\n");
    assert_eq!(read(0, &[], "if version(--prefix big/) = 1 then get a"), "1\n");
    assert_eq!(read(0, &[], "get --prefix big/").lines().count(), 9);
    read(0, &["--fence", &format!("a:{token}")], "get a");
    read(12, &["--fence", "a:1"], "get a");
    let logged = || {
        let leader = cluster.server(&cluster.leader()).address();
        let log = cluster.kvctl_at(leader, &["log"]).expect_code(0).stdout;
        log.matches("txn").count()
    };
    assert_eq!(logged(), 1);

    // With a request ID, a retry must return the first results.
    let request = ["--request", "00000000000000070:1"];
    assert_eq!(read(0, &request, "get a"), "1\n");
    printed(&cluster, "set a 2");
    assert_eq!(read(0, &request, "get a"), "1\n");
}
