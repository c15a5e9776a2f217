//! `export` and `import`.

use std::io::{self, Write};
use std::ops::Range;

use serde_json::{Value, json};
use verify::cluster::terminal;

use super::*;

fn line(key: &str, value: &str) -> String {
    format!("{}\n", json!({ "key": key, "value": value }))
}

fn numbered(numbers: Range<u32>) -> String {
    numbers.map(|number| line(&format!("k/{number:05}"), "1")).collect()
}

fn printed(cluster: &Cluster, line: &str) -> String {
    cluster.sh(line).expect_code(0).stdout
}

fn count(cluster: &Cluster) -> u64 {
    printed(cluster, "kvctl get k/ --prefix --count").trim().parse().unwrap()
}

#[test]
fn what_is_exported_is_imported_byte_for_byte() {
    let cluster = started(1);
    let odd = r#"{"key_hex":"6b2fff00","value_b64":"AP8K"}"#;
    write(&cluster, "in", [&numbered(0..1500), &line("other", ""), odd].concat());
    let done = printed(&cluster, "kvctl import in");
    assert_eq!(done, "imported 1502 lines: 1502 created, 0 replaced\n");
    let shown = printed(&cluster, "kvctl show k/ -o jsonl");
    assert!(shown.contains(odd.trim_end_matches('}')));
    for selection in ["k/", "--prefix k/", "k/ --prefix", "k/ -o json"] {
        assert_eq!(printed(&cluster, &format!("kvctl export {selection}")), shown);
    }
    let before = printed(&cluster, "kvctl get --prefix ''");
    printed(&cluster, "kvctl export > out && kvctl del k/ --prefix");
    let done = printed(&cluster, "cat out | kvctl import -");
    assert_eq!(done, "imported 1502 lines: 1501 created, 1 replaced\n");
    assert_eq!(printed(&cluster, "kvctl get --prefix ''"), before);
    cluster.sh("kvctl export > /dev/full").expect_text(1, "incomplete");
}

#[test]
fn the_last_line_wins_leases_are_skipped_and_a_dry_run_writes_nothing() {
    let cluster = started(1);
    printed(&cluster, "kvctl set old 0");
    let leased = r#"{"key":"lock/1f","value":"me","lease":"1f"}"#;
    write(&cluster, "in", [&line("a", "1"), &line("old", "1"), &line("a", "2"), leased].concat());
    let plan = cluster.sh("kvctl import in --dry-run -o json").expect_code(0).json();
    assert_eq!((&plan["replaced"], &plan["skipped_leases"]), (&json!(1), &json!(1)));
    let all = || printed(&cluster, "kvctl get --prefix ''");
    assert_eq!(all(), "old\t0\n");
    let done = printed(&cluster, "kvctl import in --if-absent");
    assert!(done.ends_with("2 unchanged, 1 with a lease skipped\n"), "{done}");
    assert_eq!(all(), "a\t1\nold\t0\n");
    printed(&cluster, "kvctl -q import in");
    assert_eq!(all(), "a\t2\nold\t1\n");
}

#[test]
fn skipping_a_key_with_a_ttl_fails_unless_it_is_a_lock_or_a_registration() {
    let cluster = started(1);
    printed(&cluster, "kvctl set plain 1 && kvctl set services/web 1 --ttl 5m");
    let locked = |line: &str| cluster.sh(&format!("kvctl lock job --ttl 1h -- sh -c '{line}'"));
    let complete = locked("kvctl export").expect_text(0, "skipped 2 keys").stdout;
    locked("kvctl show job -o jsonl | kvctl import -").expect_code(0);

    let revision = printed(&cluster, "kvctl set token 1 --ttl 7d -o value");
    assert_eq!(cluster.sh("kvctl -q export").expect_text(5, "TTL is 604800s").stdout, complete);
    assert_eq!(printed(&cluster, "kvctl export --skip-leased"), complete);

    printed(&cluster, "kvctl show -o jsonl > in && kvctl del --prefix '' --yes");
    cluster.sh(&format!("kvctl export --rev {revision}")).expect_text(5, "TTL is unknown");
    for import in ["import in --dry-run", "-q import - < in"] {
        cluster.sh(&format!("kvctl {import}")).expect_text(5, "skipped 2 keys attached to a lease");
    }
    assert_eq!(printed(&cluster, "kvctl get --prefix ''"), "plain\t1\n");
    printed(&cluster, "kvctl import in --skip-leased");
}

#[test]
fn files_from_windows_are_read() {
    let cluster = started(1);
    let text = format!("\u{feff}{}\n{}", line("k/ü", "🗝"), line("k/b", "2")).replace('\n', "\r\n");
    let utf_16 = |order: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(order).collect();
    for content in [text.clone().into_bytes(), utf_16(u16::to_le_bytes), utf_16(u16::to_be_bytes)] {
        write(&cluster, "in", content);
        printed(&cluster, "kvctl del --prefix k/ && kvctl import in");
        assert_eq!(printed(&cluster, "kvctl get --prefix k/"), "k/b\t2\nk/ü\t🗝\n");
    }
}

#[test]
fn a_file_with_a_bad_line_is_refused_before_anything_is_written() {
    let cluster = started(1);
    let large = line("a", &"x".repeat((1536 << 10) + 1));
    let lines: [(&[u8], &str); 10] = [
        (br#"{"key":"a","val"#, "incomplete JSON"),
        (b"a=1", "invalid JSON"),
        (br#"{"key":"a"}"#, "missing field `value`"),
        (br#"{"key":"a","value":4}"#, "`value` must be a string"),
        (br#"{"key":"","value":""}"#, "the key is empty"),
        (br#"{"key_hex":"abc","value":""}"#, "cannot decode `key_hex`"),
        (br#"{"key":"a","value":"","value_b64":""}"#, "both `value` and `value_b64`"),
        (br#"{"key":"a","value":"","zone":1}"#, "unknown field `zone`\n  hint: remove"),
        (b"{\"key\":\"f\xfcr\",\"value\":\"\"}", "the input is not valid UTF-8"),
        (large.as_bytes(), "the value is too large: 1572865 bytes"),
    ];
    for (bad, words) in lines {
        write(&cluster, "in", [numbered(0..2).as_bytes(), bad].concat());
        cluster.sh("kvctl import in").expect_text(2, &format!("in, line 3: {words}"));
    }
    cluster.sh("kvctl import - < in").expect_text(2, "nothing was written");
    cluster.sh("kvctl import in --from-line 9").expect_text(2, "ends at line 3");
    let document = printed(&cluster, "kvctl show -o json");
    let foreign: [(&[u8], &str); 5] = [
        (RELEASED, "kvctl snapshot show in | kvctl import -"),
        (b"\x1f\x8b\x08\0", "gunzip -c in | kvctl import -"),
        (document.as_bytes(), ".entries[]"),
        (b"app/port\n8081\n", "etcdctl get -w json"),
        (&[&[0; 16][..], b"\xed\xda\x0c\xed"].concat(), "an etcd snapshot"),
    ];
    for (content, words) in foreign {
        write(&cluster, "in", content);
        cluster.sh("kvctl import in").expect_text(2, words);
    }
    assert_eq!(count(&cluster), 0);
}

#[test]
fn a_stream_that_breaks_names_the_written_lines_and_the_command_to_go_on() {
    let cluster = started(1);
    write(&cluster, "in", numbered(0..100));
    let cut = format!("head -c {} in | kvctl import -", numbered(0..60).len() + 9);
    let failed = cluster.sh(&cut).expect_text(1, "lines 1 to 60 were written");
    assert_eq!(count(&cluster), 60);
    let (_, command) = failed.stderr.rsplit_once("input to: ").unwrap();
    let done = printed(&cluster, &format!("cat in | {command}"));
    assert_eq!(done, "imported 40 lines: 40 created, 0 replaced\n");
}

fn feed(import: &mut Background, lines: &str) {
    import.child.stdin.as_mut().unwrap().write_all(lines.as_bytes()).unwrap();
}

/// An import that waits for more input. Its line 11 has the key of line 10, so it was sent only
/// after the answers to lines 1 to 10.
fn import_under_way(cluster: &Cluster, options: &str) -> Background {
    let mut import =
        Background::start(KVCTL, cluster.directory(), &format!("kvctl import - {options}"));
    feed(&mut import, &(numbered(0..10) + &line("k/00009", "2")));
    let is_written = || cluster.sh("kvctl get k/00009").stdout == "2\n";
    eventually("line 11 to be written", LIMIT, || is_written().then_some(()));
    import
}

fn next_line(import: &Background) -> u64 {
    let failure = import.stderr.wait_for("an error", LIMIT, Value::is_object);
    failure["error"]["next_line"].as_u64().unwrap()
}

#[test]
fn ctrl_c_names_the_line_to_go_on_from() {
    let cluster = started(1);
    let mut import = import_under_way(&cluster, "-o json");
    import.signal(Signal::INT);
    assert_eq!(import.wait(), Some(130));
    assert!(matches!(next_line(&import), 11 | 12));
}

#[test]
fn an_import_that_loses_its_cluster_does_not_claim_that_nothing_happened() {
    let mut cluster = started(1);
    let mut import = import_under_way(&cluster, "-o json --timeout 5s");
    cluster.kill_all();
    feed(&mut import, &numbered(10..20));
    assert!(matches!(import.wait(), Some(1 | 8)), "{:?}", import.stderr.lines());
    assert!(matches!(next_line(&import), 11 | 12));
    let unreachable = cluster.sh("kvctl snapshot show released | kvctl import - --timeout 1s");
    unreachable.expect_text(3, "nothing was written");
}

#[test]
fn an_import_goes_on_under_a_new_leader() {
    let mut cluster = started(3);
    let mut import = import_under_way(&cluster, "");
    let leader = cluster.leader();
    cluster.server(&leader).pause();
    feed(&mut import, &(numbered(0..1500) + &line("k/01499", "last")));
    cluster.server_mut(&leader).kill();
    drop(import.child.stdin.take());
    assert_eq!(import.wait(), Some(0), "{:?}", import.stderr.lines());
    assert_eq!(count(&cluster), 1500);
    assert_eq!(printed(&cluster, "kvctl get k/01499"), "last\n");
}

#[test]
fn on_a_terminal_it_asks_before_it_changes_keys_and_shows_progress() {
    let cluster = started(1);
    printed(&cluster, "kvctl set a old");
    write(&cluster, "in", line("a", "new") + &line("b", "new"));
    for (answer, code, words, value) in
        [("n\n", 130, "1 line would change", "old\n"), ("y\n", 0, "writing", "new\n")]
    {
        let (mut ours, theirs) = terminal();
        let mut command = shell_command(KVCTL, cluster.directory(), "exec kvctl import in");
        command.env("TERM", "xterm").env_remove("NO_COLOR").stdin(theirs.try_clone().unwrap());
        let child = command.stdout(theirs.try_clone().unwrap()).stderr(theirs).spawn().unwrap();
        ours.write_all(answer.as_bytes()).unwrap();
        let mut import = Background { child, stderr: EventStream::follow(ours) };
        assert_eq!(import.wait(), Some(code));
        import.wait_for_text(words);
        assert_eq!(printed(&cluster, "kvctl get a"), value);
    }
}

#[test]
fn an_export_does_not_keep_the_server_waiting_for_a_slow_reader() {
    let mut cluster = started(1);
    let value = "x".repeat(200_000);
    write(&cluster, "in", (0..20).map(|key| line(&key.to_string(), &value)).collect::<String>());
    let all = printed(&cluster, "kvctl import -q in && kvctl show -o jsonl");
    let mut export = Background::start(KVCTL, cluster.directory(), "kvctl export -v");
    // The revision is named when the scan has ended.
    export.wait_for_text("revision 21");
    cluster.kill_all();
    assert!(io::read_to_string(export.child.stdout.take().unwrap()).unwrap() == all);
    assert_eq!(export.wait(), Some(0));
}

#[test]
fn the_output_of_a_failed_export_is_refused() {
    let cluster = started(1);
    cluster.sh("kvctl export --rev 99 | kvctl import -").expect_text(2, "the input is empty");
    cluster.sh("kvctl export | kvctl import - --allow-partial").expect_code(0);

    // The keys exceed the buffers of the connection, so the export still needs the server.
    let value = "x".repeat(1_100_000);
    write(&cluster, "in", (0..24).map(|key| line(&key.to_string(), &value)).collect::<String>());
    printed(&cluster, "kvctl import in --timeout 60s");
    let reader = format!("dd bs=1 count=1; kill -KILL {}; cat", cluster.server("s1").pid());
    let export = cluster.sh(&format!("TMPDIR=missing kvctl export | ({reader}) > out"));
    export.expect_text(0, "the output is incomplete");
    cluster.sh("kvctl import out").expect_text(2, "the input is truncated");
}
