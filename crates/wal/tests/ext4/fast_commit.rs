//! With the `fast_commit` feature, `e2fsck` loses synced writes to unwritten blocks when it replays
//! the journal. The segments that are written on such a file system must have no such blocks.

use std::process::Command;

use libtest_mimic::Failed;
use rustix::fs::{SeekFrom, seek};

use super::volume::Volume;
use super::writer::{Writer, check, program};

/// Appends entries, and returns whether the newest segment then has unwritten blocks.
fn leaves_unwritten(volume: &mut Volume, entries: u64) -> Result<bool, Failed> {
    let outcome = Writer::start(Command::new(program()), &volume.path(), entries)?.finish()?;
    // Unwritten blocks look like holes only while they are not cached.
    volume.mount_again()?;
    let paths = std::fs::read_dir(volume.path())?.map(|item| item.unwrap().path());
    let newest = paths.filter(|path| path.extension().is_some_and(|it| it == "wal")).max().unwrap();
    let file = std::fs::File::open(newest)?;
    let has_unwritten = seek(&file, SeekFrom::Hole(0))? < file.metadata()?.len();
    if !outcome.error.is_empty() || outcome.acknowledged < entries {
        return Err(format!("the writer ended with {:?}", outcome.error).into());
    }
    Ok(has_unwritten)
}

pub(crate) fn zeros() -> Result<(), Failed> {
    let mut volume = Volume::make(64)?;
    volume.set_feature("^fast_commit")?;
    assert!(leaves_unwritten(&mut volume, 1)?, "plain ext4 needs no zeros");
    volume.set_feature("fast_commit")?;
    assert!(!leaves_unwritten(&mut volume, 1)?, "a segment from before is filled when opened");
    assert!(!leaves_unwritten(&mut volume, 300)?, "a new segment is filled");
    check(&volume.path(), 302)?;
    Ok(())
}
