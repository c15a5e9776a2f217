//! A server whose disk is not mounted must not bootstrap an empty cluster in its place.
//!
//! Each server has a mount namespace with its own `/etc/fstab`, which takes root.

use std::fs;
use std::time::Duration;

use verify::cluster::{Cluster, Settings};
use verify::mount::{Mount, cannot_mount};
use verify::trials::{Trial, trial};

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const LIMIT: Duration = Duration::from_secs(60);

pub(crate) fn trials() -> Vec<Trial> {
    let mount = cannot_mount();
    vec![
        trial("unmounted::a_server_without_data_needs_its_disk", mount, needs_its_disk),
        trial("unmounted::other_lines_of_the_table_prevent_no_start", mount, starts_otherwise),
    ]
}

/// A single server, whose program first runs the script `mounts` in a new mount namespace.
fn in_namespace() -> Cluster {
    let mut cluster = Cluster::with(KVCTL, &Settings { servers: 1, ..Settings::default() });
    let directory = cluster.directory().display().to_string();
    let script = format!(
        "#!/bin/sh\nexec unshare -m sh -ec 'cd {directory}; mount --bind fstab /etc/fstab; \
         . ./mounts; exec {KVCTL} \"$@\"' sh \"$@\"\n"
    );
    fs::write(cluster.directory().join("script"), script).expect("it can be written");
    // A child of another test could inherit a file that this process writes, and keep it busy.
    cluster.sh("install script isolated").expect_code(0);
    cluster.use_program(&format!("{directory}/isolated"));
    cluster
}

/// In `table`, `@` stands for the directory of the cluster.
fn prepare(cluster: &Cluster, table: &str, mounts: &str) {
    let table = table.replace('@', &cluster.directory().display().to_string());
    for (name, text) in [("fstab", table.as_str()), ("mounts", mounts)] {
        fs::write(cluster.directory().join(name), text).expect("it can be written");
    }
}

fn needs_its_disk() {
    let mut cluster = in_namespace();
    let _disk = Mount::of_size(&cluster.directory().join("disk"), "512m");
    let (table, mount) = ("/dev/vdb @/s1 ext4 defaults,nofail 0 2", "mount --bind disk s1");
    fs::create_dir(cluster.server("s1").data()).expect("it can be created");
    prepare(&cluster, table, mount);
    cluster.start("s1");
    cluster.kvctl(&["set", "key", "value", "--timeout", "60s"]).expect_code(0);
    cluster.kill_all();

    cluster.sh("mkdir 'a b' bound && ln -s 'a b' link").expect_code(0);
    let etcd = format!(
        "etcd --listen-peer-urls http://{} --listen-client-urls unix://c:1 \
         --advertise-client-urls unix://c:1",
        cluster.server("s1").address()
    );
    for (table, mounts, command) in [
        (table, "", "serve --id s1"),
        // systemd does this for the directories that a service may write.
        (table, "mount --bind s1 s1", "serve --id s1"),
        (r"/dev/vdb @/a\040b xfs", "", "serve --id s1 --data link/below/s1"),
        ("/dev/vdb @/missing xfs", "", "serve --id s1 --data missing/s1"),
        ("@/disk @/bound none bind", "", "serve --id s1 --data bound"),
        (
            "/dev/vdb @/s1 xfs\n@/s1 @/bound none bind",
            "mount --bind s1 bound",
            "serve --id s1 --data bound",
        ),
        (table, "", &format!("{etcd} --data-dir s1")),
        (table, "", &format!("{etcd} --wal-dir s1/wal")),
    ] {
        prepare(&cluster, table, mounts);
        cluster.sh(&format!("./isolated {command}")).expect_text(1, "is not mounted");
    }
    cluster.sh("rmdir s1 'a b' bound && mkdir s1 && test ! -e missing").expect_code(0);

    prepare(&cluster, table, mount);
    cluster.start("s1");
    assert_eq!(cluster.kvctl(&["get", "key", "--timeout", "60s"]).expect_code(0).stdout, "value\n");
}

fn starts_otherwise() {
    let mut cluster = in_namespace();
    for (table, mounts) in [
        ("/dev/vda / ext4 defaults\n/dev/vdb none swap sw\n\n/dev/vdc @/s ext4 defaults", ""),
        ("#/dev/vdb @/s1 ext4 defaults\n/dev/vdb @/s1 ext4 ro,noauto\ntmpfs @ tmpfs", ""),
        ("@/source @/s1 none bind", "mkdir -p source s1; mount --bind source s1"),
    ] {
        cluster.sh("rm -rf s1").expect_code(0);
        prepare(&cluster, table, mounts);
        cluster.start("s1");
        cluster.server("s1").events().wait_for_event("leader", LIMIT);
        cluster.kill_all();
    }
    // The data is on the file system above the mount point again.
    let mounts =
        "mkdir -p var below; mount -t tmpfs none var; mkdir var/s1; mount --bind below var/s1";
    prepare(&cluster, "/dev/vdb @/var ext4 defaults", mounts);
    cluster.background("./isolated serve --id s1 --data var/s1").wait_for_text("leader");
    // Data that exists is used, whatever the table says.
    cluster.sh("rmdir s1 && mv source s1").expect_code(0);
    prepare(&cluster, "/dev/vdb @/s1 ext4 defaults", "");
    cluster.start("s1");
    cluster.server("s1").events().wait_for_event("leader", LIMIT);
}
