//! A backup can be put back: a snapshot as a new cluster, JSON lines into one that runs.

mod archive;
mod archive_faults;
mod bad_snapshots;
mod bucket;
mod export_import;
mod history;
mod platforms;
mod replaced;
mod restore;
mod revert;
mod scheduled;

use std::fs;
use std::path::Path;
use std::time::Duration;

use rustix::process::Signal;
use verify::cluster::{
    Background, Cluster, EventStream, Run, Settings, eventually, run, shell_command,
};

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const LIMIT: Duration = Duration::from_secs(50);
/// Five keys at revision 19, saved by the first release.
const RELEASED: &[u8] = include_bytes!("../../compat/45441be/alone/saved.snapshot");

/// A cluster that does not run yet, with the file `released` in its directory.
fn stopped(servers: u16) -> Cluster {
    let extra = "[wal]\nsegment = \"8MiB\"\n".to_owned();
    let cluster = Cluster::with(KVCTL, &Settings { servers, extra, parent: None });
    write(&cluster, "released", RELEASED);
    cluster
}

fn started(servers: u16) -> Cluster {
    let mut cluster = stopped(servers);
    cluster.start_all();
    cluster.leader();
    cluster
}

fn write(cluster: &Cluster, name: &str, content: impl AsRef<[u8]>) {
    fs::write(cluster.directory().join(name), content).unwrap();
}

fn sh_in(directory: &Path, line: &str) -> Run {
    run(shell_command(KVCTL, directory, line), &[""; 0], b"")
}
