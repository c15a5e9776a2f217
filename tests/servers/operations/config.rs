//! `kvctl config check` and `kvctl config show`.

use serde_json::{Value, json};
use tempfile::TempDir;
use verify::cluster::{Run, clean_command, run};

const PROGRAM: &str = env!("CARGO_BIN_EXE_kvctl-under-test");

const VALID: &str = "\
cluster = \"demo\"

[[server]]
id = \"s1\"
addr = \"127.0.0.1:10000\"
metrics_listen = \"0.0.0.0:2381\"

[raft]
heartbeat = \"100ms\"
";

/// Runs `kvctl config` in a directory whose `kv.toml` has this text.
fn config(text: &str, variables: &[(&str, &str)], arguments: &str) -> Run {
    let directory = TempDir::new().unwrap();
    std::fs::write(directory.path().join("kv.toml"), text).unwrap();
    let mut command = clean_command(PROGRAM);
    command.current_dir(directory.path()).envs(variables.iter().copied()).arg("config");
    let result = run(command, &arguments.split(' ').collect::<Vec<_>>(), b"");
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 1, "nothing is created");
    result
}

#[test]
fn check_accepts_a_valid_file_and_warns_about_plaintext() {
    let valid = config(VALID, &[], "check kv.toml").expect_code(0);
    assert_eq!((&*valid.stdout, &*valid.stderr), ("kv.toml is valid: cluster demo with s1\n", ""));
    let exposed = config(&VALID.replace("127.0.0.1", "kv1.internal"), &[], "check").expect_code(0);
    assert!(exposed.stderr.contains("requires --insecure"), "{}", exposed.stderr);
    config(&VALID.replace("0.0.1", "0.0.256"), &[], "check").expect_text(0, "not a valid IP");
}

#[test]
fn check_names_the_line_of_everything_that_would_stop_a_server() {
    let neighbor = "[[server]]\nid = 's2'\naddr = '127.0.0.2:1'\nmetrics_listen = '0.0.0.0:2381'";
    let cases = [
        (VALID.replace("heartbeat", "hartbeat"), 9, "did you mean \"heartbeat\""),
        (VALID.replace("\"100ms\"", "\"100ms"), 9, "valid TOML"),
        (VALID.replace("0.0.0.0:2381", "127.0.0.1:10000"), 6, "already the \"addr\""),
        (format!("{VALID}cluster_exists = true"), 10, "below a line [node]"),
        (format!("{}[server]", VALID.replace("[[server]]", "[server]")), 10, "double brackets"),
        (format!("{VALID}{neighbor}"), 6, "s2 also uses 0.0.0.0:2381"),
        (format!("{VALID}[wal]\nsegment = \"64KiB\""), 11, "segment"),
        (format!("{VALID}[node]\ndata = \"$HOME/kv\""), 11, "only {id} is expanded"),
        (format!("{VALID}[tls]\nca = 'ca.crt'\ncert = 'no.crt'\nkey = 'no.key'"), 10, ".crt"),
    ];
    for (text, line, words) in cases {
        let failed = config(&text, &[], "check kv.toml --id s1").expect_text(2, words);
        assert!(failed.stderr.contains(&format!("kv.toml:{line}: ")), "{}", failed.stderr);
    }
    config(VALID, &[], "check other.toml").expect_text(2, "cannot read other.toml");
    config(VALID, &[], "check --id s2").expect_text(2, "no server has the id");
}

#[test]
fn show_gives_the_source_of_each_value_and_no_password() {
    let variables =
        [("KVCTL_DATA", "/srv/kv"), ("KVCTL_USER", "ana:secret"), ("KVCTL_PASSWORD", "secret")];
    let shown = config(VALID, &variables, "show --id s1 -o json").expect_code(0);
    assert!(!shown.stdout.contains("secret"), "{}", shown.stdout);
    let shown = shown.json();
    let settings: &Vec<Value> = shown["settings"].as_array().unwrap();
    for expected in [
        json!({ "name": "raft.heartbeat", "value": "100ms", "source": "file", "line": 9 }),
        json!({ "name": "cluster", "value": "demo", "source": "file", "line": 1 }),
        json!({
            "name": "server.s1.addr", "value": "127.0.0.1:10000", "source": "file", "line": 5,
        }),
        json!({ "name": "raft.election", "value": "500ms..1s", "source": "default" }),
        json!({ "name": "limits.quota", "value": null, "source": "default" }),
        json!({
            "name": "node.data", "value": "/srv/kv", "source": "environment",
            "variable": "KVCTL_DATA",
        }),
    ] {
        assert!(settings.contains(&expected), "{expected} is not in {shown}");
    }
}

#[test]
fn a_relative_data_directory_starts_at_the_file() {
    let temporary = TempDir::new().unwrap();
    let root = temporary.path().canonicalize().unwrap();
    std::fs::create_dir_all(root.join("etc")).unwrap();
    std::fs::write(root.join("etc/kv.toml"), VALID).unwrap();
    let kvctl = |arguments: &str| {
        let mut command = clean_command(PROGRAM);
        command.current_dir(&root).env("KVCTL_CONFIG", "etc/kv.toml");
        run(command, &arguments.split(' ').collect::<Vec<_>>(), b"")
    };
    let put_data = |directory: &str| {
        std::fs::create_dir_all(root.join(directory)).unwrap();
        std::fs::write(root.join(directory).join("boots"), "").unwrap();
    };
    kvctl("config show --id s1").expect_output("etc/./data/s1");

    // The file is a link, and the data is next to its target.
    put_data("real/data/s1");
    std::fs::rename(root.join("etc/kv.toml"), root.join("real/kv.toml")).unwrap();
    std::os::unix::fs::symlink("../real/kv.toml", root.join("etc/kv.toml")).unwrap();
    kvctl("config show --id s1").expect_output("real/./data/s1");
    std::fs::remove_dir_all(root.join("real/data")).unwrap();

    put_data("data/s1");
    kvctl("config show --id s1").expect_output(" ./data/s1");
    kvctl("config check").expect_text(0, "may not find it");

    put_data("etc/data/s1");
    let both = format!("both {0}/etc/data/s1 and {0}/data/s1 have data", root.display());
    for command in ["serve --id s1", "wal stat --id s1", "recover --id s1"] {
        kvctl(command).expect_text(2, &both);
    }
}
