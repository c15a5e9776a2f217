//! A file system in a file: an ext4, whose power can be cut, or another one.

use std::fs;
use std::io::Write;
use std::path::PathBuf;
use std::process::Command;

use libtest_mimic::Failed;
use tempfile::TempDir;

/// `EXT4_IOC_SHUTDOWN`: the file system does nothing more, and its journal is not flushed.
const SHUTDOWN: rustix::ioctl::Opcode = 0x8004_587d;
const WITHOUT_FLUSHING_THE_JOURNAL: u32 = 2;

/// A mounted file system of its own, unmounted and removed when it is dropped.
pub(crate) struct Volume {
    directory: TempDir,
    kind: &'static str,
    device: String,
    /// Keeps the loop device attached while it is not mounted.
    _open_device: fs::File,
    is_mounted: bool,
    /// The image lies on a tmpfs of its own, which may be smaller than the image.
    is_on_tmpfs: bool,
}

fn run(command: &mut Command) -> Result<String, Failed> {
    let output = command.output()?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
    }
    Err(format!("{command:?}: {}", String::from_utf8_lossy(&output.stderr)).into())
}

impl Volume {
    pub(crate) fn make(megabytes: u64) -> Result<Volume, Failed> {
        Volume::make_in(tempfile::tempdir()?, "ext4", megabytes, false)
    }

    /// The same with another file system than ext4, of which `mkfs` makes one.
    pub(crate) fn make_of(kind: &'static str, megabytes: u64) -> Result<Volume, Failed> {
        Volume::make_in(tempfile::tempdir()?, kind, megabytes, false)
    }

    /// Fills it to the last byte, as another program may.
    pub(crate) fn fill(&self) -> Result<(), Failed> {
        let mut file = fs::File::create(self.root().join("filler"))?;
        let mut piece = vec![b'f'; 1 << 20];
        while !piece.is_empty() {
            let written = file.write_all(&piece).and_then(|()| file.sync_data());
            match written {
                Ok(()) => {}
                Err(error) if error.kind() == std::io::ErrorKind::StorageFull => {
                    piece.truncate(piece.len() / 2);
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Takes a read-only snapshot of a btrfs volume.
    pub(crate) fn snapshot(&self) -> Result<(), Failed> {
        let paths = [self.root(), self.root().join("snapshot")];
        run(Command::new("btrfs").args(["subvolume", "snapshot", "-r"]).args(paths))?;
        Ok(())
    }

    /// A file system that can be made hollow.
    pub(crate) fn make_on_tmpfs(megabytes: u64) -> Result<Volume, Failed> {
        let directory = tempfile::tempdir()?;
        let size = format!("size={megabytes}m");
        run(Command::new("mount")
            .args(["-t", "tmpfs", "-o", &size, "tmpfs"])
            .arg(directory.path()))?;
        Volume::make_in(directory, "ext4", megabytes, true)
    }

    /// Takes the space away behind the blocks of files that hold only zeros, as the unused part of
    /// a segment does. Writing back to them fails long after the write, as on a medium that dies.
    pub(crate) fn make_hollow(&self) -> Result<(), Failed> {
        // A loop device reports a write as complete even if only its first pages had space. With
        // one page in each request, a write fails as a whole.
        fs::write(self.request_limit(), "4")?;
        run(Command::new("fallocate").arg("--dig-holes").arg(self.directory.path().join("image")))?;
        let mut filler = fs::File::create(self.directory.path().join("filler"))?;
        let filled = std::io::copy(&mut std::io::repeat(1), &mut filler);
        match filled.is_err_and(|error| error.kind() == std::io::ErrorKind::StorageFull) {
            true => Ok(()),
            false => Err("the tmpfs could not be filled".into()),
        }
    }

    /// The file with the size limit of the device's requests, in KiB.
    fn request_limit(&self) -> String {
        self.device.replace("/dev/", "/sys/block/") + "/queue/max_sectors_kb"
    }

    /// Puts all the promised space behind a hollow file system.
    pub(crate) fn fill_hollow(&self) -> Result<(), Failed> {
        let options = "remount,size=100%";
        run(Command::new("mount").args(["-o", options]).arg(self.directory.path()))?;
        Ok(())
    }

    /// Has the device end earlier than the file system on it: what is behind cannot be read.
    pub(crate) fn resize(&self, megabytes: u64) -> Result<(), Failed> {
        let image = fs::OpenOptions::new().write(true).open(self.directory.path().join("image"))?;
        image.set_len(megabytes << 20)?;
        run(Command::new("losetup").args(["-c", &self.device]))?;
        Ok(())
    }

    fn make_in(
        directory: TempDir,
        kind: &'static str,
        megabytes: u64,
        is_on_tmpfs: bool,
    ) -> Result<Volume, Failed> {
        let image = directory.path().join("image");
        fs::File::create(&image)?.set_len(megabytes << 20)?;
        let options: &[&str] = if kind == "ext4" { &["-q", "-F", "-m", "0"] } else { &["-q"] };
        // A hollow journal would fail before any append does.
        let hollow = is_on_tmpfs.then_some(["-O^has_journal", "-b4096"]).into_iter().flatten();
        run(Command::new(format!("mkfs.{kind}")).args(options).args(hollow).arg(&image))?;
        let sectors = if is_on_tmpfs { "-b4096" } else { "-b512" };
        let device = run(Command::new("losetup").args(["-f", "--show", sectors]).arg(&image))?;
        // Detaching an open device takes effect when it is closed, also if this process is killed.
        let _open_device = fs::File::open(&device)?;
        run(Command::new("losetup").args(["-d", &device]))?;
        fs::create_dir(directory.path().join("mounted"))?;
        let mut volume =
            Volume { directory, kind, device, _open_device, is_mounted: false, is_on_tmpfs };
        // A killed test may have left its limit on this device.
        let _ = fs::write(volume.request_limit(), "0");
        volume.mount()?;
        Ok(volume)
    }

    pub(crate) fn root(&self) -> PathBuf {
        self.directory.path().join("mounted")
    }

    /// Where a log may live.
    pub(crate) fn path(&self) -> PathBuf {
        // A directory that the log makes itself, so that it must be durable too.
        self.root().join("log")
    }

    fn mount(&mut self) -> Result<(), Failed> {
        run(Command::new("mount").args(["-t", self.kind, &self.device]).arg(self.root()))?;
        self.is_mounted = true;
        Ok(())
    }

    fn unmount(&mut self) -> Result<(), Failed> {
        run(Command::new("umount").arg(self.root()))?;
        self.is_mounted = false;
        Ok(())
    }

    /// From now on nothing reaches the device. What was synced is there, the rest is not.
    pub(crate) fn cut_power(&self) -> Result<(), Failed> {
        let root = fs::File::open(self.root())?;
        // SAFETY: the opcode takes a pointer to a u32, which is what the setter passes.
        unsafe {
            let call = rustix::ioctl::Setter::<SHUTDOWN, u32>::new(WITHOUT_FLUSHING_THE_JOURNAL);
            rustix::ioctl::ioctl(&root, call)?;
        }
        Ok(())
    }

    /// Turns a feature of ext4 on, or off with a leading `^`.
    pub(crate) fn set_feature(&mut self, feature: &str) -> Result<(), Failed> {
        self.unmount()?;
        run(Command::new("tune2fs").args(["-O", feature, &self.device]))?;
        self.mount()
    }

    /// The power is back: the journal is replayed.
    pub(crate) fn mount_again(&mut self) -> Result<(), Failed> {
        self.unmount()?;
        self.mount()
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        if self.is_mounted && self.unmount().is_err() {
            // Whoever still has it open must not leave it behind in the tree.
            let _ = run(Command::new("umount").arg("-l").arg(self.root()));
        }
        if self.is_on_tmpfs {
            // The limit would outlive this use of the device. Zero selects the default.
            let _ = fs::write(self.request_limit(), "0");
        }
        if self.is_on_tmpfs {
            let _ = run(Command::new("umount").arg("-l").arg(self.directory.path()));
        }
    }
}
