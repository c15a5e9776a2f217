//! Keys, values and names that another user has chosen must not control the operator's shell or
//! terminal.

use verify::cluster::{Cluster, clean_command, printed_on_terminal};

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");

#[test]
fn a_shell_that_does_not_quote_gets_only_plain_candidates() {
    let cluster = Cluster::started(KVCTL, 1);
    let hostile = ["t/$(id)", "t/`id`", "t/a;id", "t/a'b", "t/*", "t/a>b", "t/‘a", "t/!!"];
    for key in hostile.into_iter().chain(["t/plain", "t/é", "--config=x", "@env:HOME"]) {
        cluster.kvctl(&["set", "--", key, "1"]).expect_code(0);
    }
    let candidates = |shell: &str, words: &str| {
        let index = words.split(' ').count();
        let line = format!("_CLAP_COMPLETE_INDEX={index} COMPLETE={shell} kvctl -- kvctl {words}");
        Vec::from_iter(cluster.sh(&line).expect_code(0).stdout.lines().map(str::to_owned))
    };
    cluster.sh("touch 'f$(id)' fine").expect_code(0);
    for shell in ["bash", "powershell"] {
        assert_eq!(candidates(shell, "get t"), ["t/plain", "t/é"], "{shell}");
        assert!(!candidates(shell, "get ''").concat().contains("@env"), "{shell}");
        assert_eq!(candidates(shell, "snapshot verify f"), ["fine"], "{shell}");
    }
    for shell in ["zsh", "fish", "elvish"] {
        assert_eq!(candidates(shell, "get t").len(), hostile.len() + 2, "{shell}");
        assert!(!candidates(shell, "get ''").concat().contains("--config=x"), "{shell}");
    }
}

#[test]
fn a_terminal_gets_no_control_character_and_a_pipe_the_exact_bytes() {
    let cluster = Cluster::started(KVCTL, 1);
    let value = "a\x1b]0;title\x07\u{9b}2J\u{202e}\rb\nnext line";
    cluster.kvctl(&["set", "k\u{202e}", value]).expect_code(0);
    assert_eq!(cluster.kvctl(&["get", "k\u{202e}"]).stdout, format!("{value}\n"));
    assert_eq!(cluster.kvctl(&["get", "k\u{202e}", "-o", "value"]).stdout, value);
    cluster.kvctl(&["snapshot", "save", "saved"]).expect_code(0);
    std::fs::write(cluster.directory().join("read"), "get --prefix k").unwrap();
    let (address, saved) = (cluster.server("s1").address(), cluster.directory().join("saved"));
    let on_terminal = |line: &str| {
        let line = format!("-e {address} {line}");
        printed_on_terminal(clean_command(KVCTL), &Vec::from_iter(line.split(' ')), 200)
    };
    let reads = ["get k\u{202e}", "get --prefix k", "show", "history k\u{202e}"];
    let formats = ["text", "table", "json", "jsonl", "value"];
    let lines = reads.iter().flat_map(|read| formats.map(|format| format!("{read} -o {format}")));
    let others = [
        "export",
        &format!("txn {} -o json", cluster.directory().join("read").display()),
        "watch --prefix k --rev 2 --limit 1",
        &format!("snapshot show {}", saved.display()),
    ];
    for line in lines.chain(others.map(str::to_owned)) {
        let shown = on_terminal(&line);
        let is_harmful = |it: char| it.is_control() && !"\n\t".contains(it) || it == '\u{202e}';
        assert!(shown.contains("title") && !shown.contains(is_harmful), "{line}: {shown:?}");
    }
    assert!(on_terminal("get k\u{202e}").ends_with("b\nnext line\n"));
}

#[test]
fn a_name_cannot_forge_a_line() {
    let (cluster, name) = (Cluster::started(KVCTL, 1), "a\nforged");
    let lines: [&[&str]; 20] = [
        &["set", "k", "@a\nforged"],
        &["set", "k", "--file", name],
        &["user", "get", name],
        &["role", "get", name],
        &["user", "delete", name],
        &["role", "add", name],
        &["role", "add", name],
        &["user", "add", name, "--no-password"],
        &["user", "add", name, "--no-password"],
        &["user", "revoke-role", name, name],
        &["user", "grant-role", name, name],
        &["role", "revoke-permission", name, name],
        &["role", "grant-permission", name, "read", name],
        &["role", "grant-permission", name, "read", "--range", "a\n", "forged"],
        &["role", "get", name],
        &["user", "get", name, "--detail"],
        &["get", name],
        &["history", name],
        &["quota", "remove", name],
        &["member", "remove", name, "--yes"],
    ];
    for line in lines {
        let run = cluster.kvctl(line);
        let printed = format!("{}{}", run.stdout, run.stderr);
        let is_forged = |it: &str| it.trim_start_matches([' ', '\'']).starts_with("forged");
        assert!(!printed.lines().any(is_forged), "{line:?}: {printed}");
    }
}
