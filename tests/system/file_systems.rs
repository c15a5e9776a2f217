//! File systems that lack a feature: hard links, a rename that replaces nothing, or birth times.

use verify::cluster::{Cluster, Settings};
use verify::mount::cannot_mount;
use verify::system_calls::cannot_trace;
use verify::trials::{Trial, missing, trial};

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");

/// With `-D`, kvctl stays the child process.
const WITHOUT_LINKS: &str = "strace -D -f -qq -o /dev/null -e trace=renameat2,link,linkat \
    -e inject=renameat2:error=EINVAL -e inject=link,linkat:error=EPERM kvctl";

pub(crate) fn trials() -> Vec<Trial> {
    let no_ext4 = missing(&["mkfs.ext4"]);
    let no_loop =
        (!std::path::Path::new("/dev/loop-control").exists()).then_some("needs loop devices");
    let no_disk = cannot_mount().or(no_loop).or(no_ext4.as_deref());
    vec![
        trial("file_systems::a_server_needs_no_hard_links", cannot_trace(), without_links),
        trial("file_systems::a_copy_is_noticed_without_birth_times", no_disk, without_birth_times),
    ]
}

fn single(extra: &str) -> Cluster {
    Cluster::with(KVCTL, &Settings { servers: 1, extra: extra.into(), parent: None })
}

fn without_links() {
    let cluster = single("[wal]\nsegment = \"5MiB\"\n");
    let _server = cluster.background(&format!("{WITHOUT_LINKS} serve --id s1"));
    let fill =
        "for key in $(seq 12); do head -c 1000000 /dev/urandom | kvctl set $key - || exit; done";
    cluster.sh("kvctl health --wait=60s").expect_code(0);
    cluster.sh(fill).expect_code(0);
    for format in ["kvctl", "etcd"] {
        let save = format!("{WITHOUT_LINKS} snapshot save {format}.saved --format {format}");
        cluster.sh(&save).expect_code(0);
        cluster.sh(&save).expect_text(6, "exists");
    }
    let restore = format!("{WITHOUT_LINKS} snapshot restore kvctl.saved --id s1 --data restored");
    cluster.sh(&format!("{restore} --force")).expect_code(0);
}

/// An inode of 128 bytes has no room for a birth time.
fn without_birth_times() {
    const SCRIPT: &str = r#"
        truncate -s 2G image && mkfs.ext4 -qF -I 128 image && mkdir disk && mount -o loop image disk
        with() {
            kvctl serve --id s1 --data "disk/$1" & server=$!
            shift
            kvctl --timeout 60s "$@" || result=$?
            kill $server; wait $server; return ${result:-0}
        }
        with data set key value
        if [ "$1" = upgraded ]; then rm disk/wal/*.inode; touch -d -1min disk/wal/*.owner; fi
        cp -a disk/data disk/copy && mv disk/data disk/original && mv disk/copy disk/data
        with data del key
        with original get key
        logs=$(ls -d disk/wal/*/ | wc -l)
        mv disk/original disk/renamed && chown -hR 0 disk/renamed
        with renamed get key
        test "$(ls -d disk/wal/*/ | wc -l)" = "$logs"
    "#;
    for history in ["new", "upgraded"] {
        let cluster = single("[wal]\ndir = \"disk/wal\"\nsegment = \"5MiB\"\n");
        std::fs::write(cluster.directory().join("script"), SCRIPT).unwrap();
        cluster.sh(&format!("unshare -m sh -e script {history}")).expect_code(0);
    }
}
