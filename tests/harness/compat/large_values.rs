//! Values of more than 1 MiB, which the first two releases cannot write. A cluster refuses them
//! while it has such a member. Afterwards, old clients must get them, or a clear error.

use std::time::Duration;

use super::traffic::PATIENCE;
use crate::cluster::{Cluster, Run, clean_command, eventually, run};

const LIMIT: Duration = Duration::from_secs(60);
const VALUE_BYTES: usize = 1536 << 10;

/// Checks the program `old`, which supports `old_level`, against servers of the program `new`.
///
/// # Panics
/// If a value is accepted too early, or an old client does not get it.
pub fn check(old: &str, old_level: u32, new: &str) {
    let value = "v".repeat(VALUE_BYTES);
    let set = |cluster: &Cluster| {
        cluster.kvctl_with_input(&["set", "large", "-", "--timeout=60s"], value.as_bytes())
    };
    let mut cluster = Cluster::new(old, 2);
    cluster.set_variable("KVCTL_TIMEOUT", PATIENCE);
    cluster.start("s2");
    cluster.use_program(new);
    cluster.start("s1");
    for leader in ["s2", "s1"] {
        cluster.transfer_leadership(leader);
        set(&cluster).expect_text(6, "limit 1048576");
    }
    // Only the new server names the level, and it may lose its leadership on a busy machine.
    eventually("a refusal that names the level", LIMIT, || {
        cluster.transfer_leadership("s1");
        set(&cluster).expect_code(6).stderr.contains("need feature level 3").then_some(())
    });
    cluster.server_mut("s2").stop();
    cluster.start("s2");
    eventually("a large value to be accepted", LIMIT, || {
        (set(&cluster).code == Some(0)).then_some(())
    });

    cluster.use_program(old);
    set(&cluster).expect_code(0);
    let has_value = |run: Run, count: usize| {
        let found = run.stdout.split(|it| it != 'v').filter(|it| it.len() == VALUE_BYTES).count();
        assert_eq!((run.code, found), (Some(0), count), "{}", run.stderr);
    };
    let kvctl =
        |line: &str| cluster.kvctl(&line.split(' ').chain(["--timeout=60s"]).collect::<Vec<_>>());
    has_value(kvctl("get large"), 1);
    has_value(kvctl("get --prefix l"), 1);
    kvctl("log").expect_code(0);
    if old_level >= 2 {
        has_value(kvctl("history large"), 2);
        has_value(kvctl("watch large --rev 1 --prev --limit 2 -o json"), 3);
        has_value(cluster.kvctl(&["txn", "--text", "get large; get --prefix l"]), 2);
        let export = kvctl("export");
        let import = cluster.kvctl_with_input(&["import", "-"], export.stdout.as_bytes());
        assert!(import.code != Some(0) && import.stderr.contains("1048576"), "{}", import.stderr);
        has_value(export, 1);
        kvctl("lease grant 10s").expect_code(0);
        eventually("a command of version 3 in the log", LIMIT, || {
            kvctl("log").expect_code(0).stdout.contains("checkpoint").then_some(())
        });
    }

    let backup = cluster.directory().join("backup").to_string_lossy().into_owned();
    cluster.kvctl(&["snapshot", "save", &backup, "--timeout=60s"]).expect_code(0);
    cluster.kill_all();
    // The first release cannot restore.
    let restorer = if old_level >= 2 { old } else { new };
    let mut restored = Cluster::new(restorer, 1);
    let config = restored.config().to_string_lossy().into_owned();
    let restore = ["--config", &config, "snapshot", "restore", &backup, "--id", "s1"];
    run(clean_command(restorer), &restore, b"").expect_code(0);
    restored.start("s1");
    has_value(restored.kvctl(&["get", "large", "--timeout=60s"]), 1);
    eprintln!("the old program reads and saves a value of 1.5 MiB");
}
