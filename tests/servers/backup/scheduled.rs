//! The script that the timer `kvctl-backup` runs.

use std::fs;

use verify::cluster::Cluster;

use super::{started, write};

const SCRIPT: &str = include_str!("../../../examples/deploy/backup/kvctl-backup");

#[test]
fn the_backups_of_a_new_cluster_replace_only_each_other() {
    let (lost, empty) = (started(1), started(1));
    let directory = tempfile::tempdir().unwrap();
    let back_up = |cluster: &Cluster| {
        write(cluster, "script", SCRIPT);
        let line = format!("KVCTL_BACKUP_KEEP=1 sh script {}", directory.path().display());
        cluster.sh(&line).expect_code(0);
        let files = fs::read_dir(directory.path()).unwrap();
        Vec::from_iter(files.map(|it| it.unwrap().file_name().into_string().unwrap()))
    };
    let good = back_up(&lost).remove(0);
    let first = back_up(&empty).into_iter().find(|name| *name != good).unwrap();
    let older = format!("kvctl-20010101T000000Z-{}", first.rsplit('-').next().unwrap());
    fs::rename(directory.path().join(first), directory.path().join(&older)).unwrap();
    let names = back_up(&empty);
    assert!(names.len() == 2 && names.contains(&good) && !names.contains(&older), "{names:?}");
}
