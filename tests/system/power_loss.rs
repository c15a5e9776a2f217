//! Kills and power losses under load never look like a log that has lost its end.
//!
//! Each seed is one round, for a single server and for three members. All rounds of a test share
//! one ext4 on a loop device, and so do its servers.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;
use verify::cluster::{Cluster, Settings, eventually};
use verify::load::{Load, found};
use verify::mount::cannot_mount;
use verify::trials::{Trial, missing, trial};
use wal::sim_disk::Random;

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const LIMIT: Duration = Duration::from_secs(120);

/// Frequent snapshots compact the log, and are sent to a member that was down.
const SETTINGS: &str = "[raft]\nsnapshot_every = \"64KiB\"\n[wal]\nsegment = \"5MiB\"\n";

pub(crate) fn trials() -> Vec<Trial> {
    let no_device = (!Path::new("/dev/loop-control").exists()).then_some("needs loop devices");
    let no_tool = missing(&["mkfs.ext4"]);
    let obstacle = cannot_mount().or(no_device).or(no_tool.as_deref());
    vec![
        trial("power_loss::a_single_server_never_reports_a_loss", obstacle, || rounds(1)),
        trial("power_loss::three_members_never_report_a_loss", obstacle, || rounds(3)),
    ]
}

/// An ext4 in a file, whose power can be cut.
struct Volume(TempDir);

fn run(command: &mut Command) {
    assert!(command.status().unwrap().success(), "{command:?}");
}

impl Volume {
    fn new() -> Volume {
        let volume = Volume(tempfile::tempdir().unwrap());
        File::create(volume.image()).unwrap().set_len(512 << 20).unwrap();
        run(Command::new("mkfs.ext4").args(["-q", "-F"]).arg(volume.image()));
        fs::create_dir(volume.root()).unwrap();
        volume.mount();
        volume
    }

    fn image(&self) -> PathBuf {
        self.0.path().join("image")
    }

    fn root(&self) -> PathBuf {
        self.0.path().join("mounted")
    }

    fn mount(&self) {
        run(Command::new("mount").args(["-o", "loop"]).args([self.image(), self.root()]));
    }

    /// Discards what was not synced, and mounts the file system again. The servers must be dead,
    /// because a sync that is in flight could report success.
    #[expect(unsafe_code, reason = "the ioctl has no safe wrapper")]
    fn cut_power(&self) {
        const EXT4_IOC_SHUTDOWN: rustix::ioctl::Opcode = 0x8004_587d;
        const WITHOUT_FLUSHING_THE_JOURNAL: u32 = 2;
        // SAFETY: the opcode takes a pointer to a u32, which is what the setter passes.
        unsafe {
            let call =
                rustix::ioctl::Setter::<EXT4_IOC_SHUTDOWN, u32>::new(WITHOUT_FLUSHING_THE_JOURNAL);
            rustix::ioctl::ioctl(File::open(self.root()).unwrap(), call).unwrap();
        }
        // A process that another test is just starting may still have inherited an open file.
        eventually("the unmount", LIMIT, || {
            Command::new("umount").arg(self.root()).status().unwrap().success().then_some(())
        });
        // Another test's mount namespace can keep the old file system alive. Mounting the same
        // file again would then return that one, which is shut down.
        let copy = self.0.path().join("copy");
        run(Command::new("cp").arg("--sparse=always").args([&self.image(), &copy]));
        fs::rename(copy, self.image()).unwrap();
        self.mount();
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(self.root()).status();
    }
}

fn floors(cluster: &Cluster) -> Vec<Option<Vec<u8>>> {
    cluster.servers().iter().map(|it| fs::read(it.data().join("stopped-at")).ok()).collect()
}

fn rounds(servers: u16) {
    let volume = Volume::new();
    let settings = Settings { servers, extra: SETTINGS.to_owned(), parent: Some(volume.root()) };
    let mut cluster = Cluster::with(KVCTL, &settings);
    run(Command::new("sync").arg("-f").arg(volume.root()));
    let addresses = Vec::from_iter(cluster.servers().iter().map(|server| server.address()));
    start(&mut cluster);
    for seed in sweep::fault_seeds(0..sweep::size(4, 2)) {
        let mut rng = Random::new(seed);
        let before = floors(&cluster);
        let load = Load::start(&addresses, 4, Duration::from_millis(500));
        if servers > 1 && rng.below(2) == 0 {
            // A former leader returns with entries that the next one truncates.
            let id = if rng.below(2) == 0 { cluster.leader() } else { cluster.follower() };
            cluster.server_mut(&id).kill();
            cluster.leader();
            cluster.start(&id);
        }
        eventually("a new floor", LIMIT, || (floors(&cluster) != before).then_some(()));
        // The floor is closest to the end of the log just after it was written.
        std::thread::sleep(Duration::from_millis(rng.below(2) * rng.below(1000)));
        cluster.servers().iter().for_each(expect_no_alarm);
        cluster.kill_all();
        let is_power_loss = seed % 2 == 0;
        if is_power_loss {
            volume.cut_power();
        }
        let account = load.stop();
        println!("seed {seed}: power loss: {is_power_loss}, {} writes", account.acknowledged.len());
        start(&mut cluster);
        account.check(&found(&cluster));
        cluster.kvctl(&["del", "--prefix", "load/", "--yes"]);
        assert!(found(&cluster).is_empty());
    }
}

fn start(cluster: &mut Cluster) {
    cluster.start_all();
    cluster.servers().iter().for_each(expect_no_alarm);
    cluster.wait_until_level(LIMIT);
}

fn expect_no_alarm(server: &verify::cluster::Server) {
    server.events().wait_for_event("recovered", LIMIT);
    let alarm = server.events().lines().into_iter().find(|line| line.contains("damage-at-start"));
    assert_eq!(alarm, None, "{}", server.id());
}
