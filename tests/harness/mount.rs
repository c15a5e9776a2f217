//! Small file systems for servers whose disks are to be full. They need root.

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Why a test that mounts a file system cannot run; `None` if it can.
#[must_use]
pub fn cannot_mount() -> Option<&'static str> {
    (!rustix::process::geteuid().is_root()).then_some("needs root")
}

/// A file system of a fixed size in a server's data directory.
#[derive(Debug)]
pub struct Mount {
    directory: PathBuf,
}

impl Mount {
    /// Mounts one of so much, such as `16m`.
    ///
    /// # Panics
    /// If that is not possible.
    #[must_use]
    pub fn of_size(directory: &Path, size: &str) -> Mount {
        std::fs::create_dir_all(directory).expect("a directory can be made");
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", &format!("size={size}"), "tmpfs"]).arg(directory);
        assert!(mount.status().expect("mount can be started").success(), "tmpfs can be mounted");
        Mount { directory: directory.to_owned() }
    }

    /// Fills it to its last byte, as another program may, and again if it was filled before.
    ///
    /// # Panics
    /// If anything but the end of the space ends that.
    pub fn fill(&self) {
        let options = File::options().create(true).append(true).open(self.filler());
        let mut file = options.expect("a file can be made");
        let mut piece = vec![b'f'; 1 << 20];
        while !piece.is_empty() {
            match file.write(&piece) {
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::StorageFull => {
                    piece.truncate(piece.len() / 2);
                }
                Err(error) => panic!("the disk is to be full: {error}"),
            }
        }
    }

    /// Removes what filled it.
    ///
    /// # Panics
    /// If nothing did.
    pub fn clear(&self) {
        std::fs::remove_file(self.filler()).expect("it was filled");
    }

    fn filler(&self) -> PathBuf {
        self.directory.join("filler")
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        // Lazily, for after a failure the server may still run.
        let _ = Command::new("umount").arg("-l").arg(&self.directory).status();
    }
}
