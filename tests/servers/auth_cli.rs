//! `kvctl cert`, `user`, `role` and `auth`, and the client's credentials, with real servers.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use kvstore::blocking::Wait;
use kvstore::config::Config;
use kvstore::{AuthError, Client, ClientBuilder, ErrorKind, Keys, PermissionKind};
use serde_json::json;
use verify::cluster::{Cluster, eventually};

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const LIMIT: Duration = Duration::from_secs(60);

/// One server with the users `root` and `ana`, who may read and write `app/`.
fn with_auth() -> Cluster {
    let cluster = Cluster::started(KVCTL, 1);
    // The feature level rises shortly after the election.
    eventually("the role to be added", LIMIT, || {
        (cluster.sh("kvctl role add app").code == Some(0)).then_some(())
    });
    cluster.sh("kvctl auth enable").expect_text(6, "kvctl user add root");
    cluster.sh("echo root-secret | kvctl user add root").expect_code(0);
    cluster.sh("kvctl auth enable").expect_text(6, "kvctl user grant-role root root");
    let setup = "kvctl user grant-role root root && kvctl user add ana:ana-secret && \
                 kvctl role grant-permission app readwrite --prefix app/ && \
                 kvctl user grant-role ana app && kvctl auth enable";
    cluster.sh(setup).expect_code(0);
    cluster
}

fn client(cluster: &Cluster, user: &str, password: &str) -> Client {
    let address = cluster.server("s1").address().to_string();
    Client::builder().endpoints([address]).timeout(LIMIT).login(user, password).build().unwrap()
}

#[test]
fn certificates_are_private_and_replaced_only_on_request() {
    let cluster = Cluster::new(KVCTL, 1);
    cluster.sh("kvctl cert issue --client ana").expect_text(2, "cert init");
    cluster.sh("kvctl cert init").expect_code(0);
    let key = cluster.directory().join("certs/s1.key");
    assert_eq!(fs::metadata(&key).unwrap().permissions().mode() & 0o777, 0o600);
    let first = fs::read(&key).unwrap();
    cluster.sh("kvctl cert init").expect_text(2, "already exists");
    cluster.sh("kvctl cert issue --server s1").expect_text(2, "--force");
    for name in ["ca", "s1", "../x", "a/b", "''", "'kvctl server: s1'"] {
        cluster.sh(&format!("kvctl cert issue --force --client {name}")).expect_code(2);
    }
    assert_eq!(fs::read(&key).unwrap(), first);
    cluster.sh("kvctl cert issue --server s1 --force").expect_code(0);
    assert_ne!(fs::read(&key).unwrap(), first);
    let mismatch = "cp certs/root.key certs/ca.key && kvctl cert issue --client ana";
    cluster.sh(mismatch).expect_text(2, "does not belong");
}

#[test]
fn the_printed_table_secures_a_server_and_the_programs_under_a_lock() {
    let mut cluster = Cluster::new(KVCTL, 1);
    let address = cluster.server("s1").address();
    cluster.sh("kvctl cert init >> kv.toml && kvctl cert init --dir other").expect_code(0);
    cluster.start("s1");
    cluster.sh("head -c 1000000 /dev/zero | kvctl set large -").expect_code(0);
    cluster.sh(&format!("kvctl -e {address} get --prefix l --count")).expect_code(0);
    let elsewhere = |line: &str| cluster.sh(&format!("cd certs && kvctl -e {address} {line}"));
    elsewhere("get a").expect_text(6, "TLS");
    elsewhere("--cacert ca.crt get a").expect_text(6, "--cert and --key");
    elsewhere("--cacert ../other/ca.crt get a").expect_text(6, "unknown CA");
    let files = "--cacert ca.crt --cert root.crt --key root.key";
    elsewhere(&format!("{files} lock job -- sh -c 'cd .. && mv kv.toml away && kvctl set a 1'"))
        .expect_code(0);
}

#[test]
fn a_configuration_that_may_require_tls_never_leads_to_plaintext() {
    let cluster = Cluster::started(KVCTL, 1);
    let table = cluster.sh("kvctl cert init").expect_code(0).stdout;
    let text = fs::read_to_string(cluster.config()).unwrap() + &table;
    let config = Config::parse(&cluster.directory().join("absent.toml"), &text).unwrap();
    let client = ClientBuilder::from_config(&config).timeout(LIMIT).build().unwrap();
    let error = client.get("a").wait().unwrap_err();
    assert!(error.to_string().contains("does not use TLS"), "{error}");

    let get = format!("kvctl -e {} get a --config", cluster.server("s1").address());
    fs::write(cluster.directory().join("bad.toml"), text + "typo = 1\n").unwrap();
    cluster.sh(&format!("{get} bad.toml")).expect_text(2, "typo");
}

#[test]
fn each_kind_of_denial_has_its_exit_code_and_no_output_has_a_password() {
    let cluster = with_auth();
    for (code, words, line) in [
        (14, "--user", "kvctl get app/a"),
        (14, "--user", "kvctl status"),
        (14, "wrong user name or password", "kvctl --user ana:bad-secret set app/a 1"),
        (15, "write permission", "kvctl --user ana:ana-secret set other 1"),
        (15, "`root`", "kvctl --user ana --password ana-secret user list"),
        (2, "KVCTL_PASSWORD", "kvctl --user ana get app/a"),
        (4, "does not exist", "kvctl --user root:root-secret user get bob"),
        (2, "quote", "kvctl --user ana:ana-secret set app/a two words"),
        (2, "NAME:PASSWORD", "kvctl user add bob bob-secret"),
        (15, "in line 1", "echo user add bob:bob-secret | kvctl --user ana:ana-secret shell"),
    ] {
        let run = cluster.sh(line).expect_text(code, words);
        assert!(!(run.stdout + &run.stderr).contains("-secret"), "{line}: {}", run.stderr);
    }
    cluster.sh("kvctl --user ana:ana-secret lock app/job -- kvctl set app/a 1").expect_code(0);
    let read = cluster.sh("echo ana-secret | kvctl --user ana --password - get --prefix app/");
    assert!(read.expect_code(0).stdout.contains("app/a"));
    let role = cluster.sh("KVCTL_USER=ana KVCTL_PASSWORD=ana-secret kvctl role get app -o json");
    let expected = json!([{ "access": "readwrite", "prefix": "app/" }]);
    assert_eq!(role.expect_code(0).json()["permissions"], expected);
    cluster.sh("kvctl --user root:root-secret user add none:none-secret").expect_code(0);
    let status = cluster.sh("kvctl --user none:none-secret status -o json").expect_code(0);
    assert_eq!(status.json()["leader"], "s1");
}

#[test]
fn a_command_can_log_in_without_a_password_in_its_environment() {
    let cluster = with_auth();
    cluster
        .sh("echo ana-secret > password; kvctl --user ana:ana-secret set app/a 1")
        .expect_code(0);
    for kvctl in [
        "KVCTL_PASSWORD=other kvctl --user ana:ana-secret",
        "kvctl --user ana --password - < password",
        "KVCTL_PASSWORD_FILE=password kvctl --user ana",
    ] {
        for parent in ["lock app/job", "elect app/job me", "watch app/a --initial --limit 1"] {
            let child = "env && cd / && kvctl get app/a && kvctl set app/a 2";
            let run = cluster.sh(&format!("{kvctl} {parent} -- sh -c '{child}'")).expect_code(0);
            assert!(!run.stdout.contains("ana-secret"), "{kvctl} {parent}");
            let file = run.stdout.lines().find_map(|it| it.strip_prefix("KVCTL_PASSWORD_FILE="));
            assert!(!fs::exists(file.unwrap()).unwrap(), "the password outlasts {parent}");
        }
    }
    let exported = "KVCTL_USER=ana:ana-secret kvctl lock app/job -- printenv KVCTL_PASSWORD";
    assert_eq!(cluster.sh(exported).expect_code(0).stdout, "ana-secret\n");
    cluster.sh(r"printf '\357\273\277ana-secret\r\n' > marked").expect_code(0);
    cluster.sh("KVCTL_PASSWORD_FILE=marked kvctl --user ana get app/a").expect_code(0);
    let missing = cluster.sh("KVCTL_PASSWORD_FILE=missing kvctl --user ana get app/a");
    missing.expect_text(2, "cannot read missing");
}

#[tokio::test]
async fn a_client_logs_in_when_auth_is_enabled_and_stops_when_its_permission_is_revoked() {
    let cluster = with_auth();
    let root = client(&cluster, "root", "root-secret").auth();
    root.disable().await.unwrap();
    let ana = client(&cluster, "ana", "ana-secret");
    ana.set("app/a", "1").await.unwrap();
    root.enable().await.unwrap();
    ana.set("app/a", "2").await.unwrap();
    let exists = root.add_role("app").await.unwrap_err();
    assert_eq!(exists.auth_error(), Some(AuthError::RoleExists));

    let mut watcher = ana.watch("app/a").await.unwrap();
    let lock = ana.lock("app/job").await.unwrap();
    root.revoke_permission("app", Keys::prefix("app/")).await.unwrap();
    assert_eq!(watcher.next().await.unwrap_err().kind(), ErrorKind::PermissionDenied);
    let lost = lock.lost().await;
    assert!(lost.kind() == ErrorKind::LeaseLost && lost.auth_error().is_some(), "{lost}");

    root.grant_permission("app", PermissionKind::Read, "app/a").await.unwrap();
    assert!(ana.get("app/a").await.unwrap().is_some());
    root.set_password("ana", "changed").await.unwrap();
    assert_eq!(ana.get("app/a").await.unwrap_err().auth_error(), Some(AuthError::WrongPassword));
    assert!(!format!("{ana:?}").contains("ana-secret"));
}

#[test]
fn a_reset_of_the_root_password_waits_for_the_server_and_is_applied_once() {
    let mut cluster = with_auth();
    cluster.sh("echo first | kvctl auth reset-root --id s1").expect_code(0);
    cluster.sh("kvctl --user root:root-secret user list").expect_code(14);
    cluster.sh("kvctl --user root:first user list").expect_code(0);

    cluster.server_mut("s1").stop();
    cluster.sh("echo second | kvctl auth reset-root --id s1 --timeout 1ms").expect_code(8);
    let request = cluster.server("s1").data().join("reset-root");
    assert_eq!(fs::metadata(&request).unwrap().permissions().mode() & 0o777, 0o600);
    let copy = cluster.directory().join("copy");
    fs::copy(&request, &copy).unwrap();
    cluster.start("s1");
    let logged = |words: &str| {
        let has_words = |event: &serde_json::Value| event.to_string().contains(words);
        cluster.server("s1").events().wait_for(words, LIMIT, has_words);
    };
    logged("the root password was reset");
    cluster.sh("kvctl --user root:second user passwd root:third").expect_code(0);
    fs::rename(&copy, &request).unwrap();
    logged("handled before");
    cluster.sh("kvctl --user root:third user list").expect_code(0);
}

#[test]
fn a_missing_login_does_not_look_like_an_outage() {
    let cluster = with_auth();
    let kvctl = format!("kvctl -e {}", cluster.server("s1").address());
    for command in ["status", "status -o table", "member list", "leader show", "log s2"] {
        // A server that does not respond within a second counts as unreachable.
        let run = eventually(command, LIMIT, || {
            Some(cluster.sh(&format!("{kvctl} {command}"))).filter(|run| run.code == Some(14))
        });
        assert_eq!(run.expect_text(14, "--user").stdout, "", "{command}");
    }
    let status = eventually("the status", LIMIT, || {
        Some(cluster.sh("kvctl status -o json")).filter(|run| run.code == Some(14))
    });
    assert_eq!(status.json()["members"][0]["error"]["kind"], "access_denied");
}
