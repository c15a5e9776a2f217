//! File systems that may write what changes to another place. A log on them must go on in the space
//! that it has taken, and refuse what does not fit, however full others make the disk.

use std::path::Path;
use std::process::{Command, Stdio};

use libtest_mimic::Failed;

use super::volume::Volume;
use super::writer::{PAUSE_AT, Writer, check, program};

/// The log is begun there, then the disk is filled.
pub(crate) fn btrfs() -> Result<(), Failed> {
    let volume = Volume::make_of("btrfs", 160)?;
    fill_under_a_writer(&volume, Command::new(program()), &volume.path(), 1)
}

/// After a btrfs snapshot, the next write to each block needs new space, even in a NOCOW file. On a
/// full disk that write fails and poisons the log, which must keep every acknowledged entry.
pub(crate) fn btrfs_snapshot() -> Result<(), Failed> {
    let mut volume = Volume::make_of("btrfs", 160)?;
    // The pause keeps the writer in the middle of a segment that the snapshot shares.
    let mut pausing = Command::new(program());
    pausing.env(PAUSE_AT, "100").stdin(Stdio::piped());
    let mut writer = Writer::start(pausing, &volume.path(), u64::MAX)?;
    writer.wait_for(100)?;
    volume.snapshot()?;
    volume.fill()?;
    let outcome = writer.finish()?;
    if !outcome.error.contains("poisoned") || !outcome.error.contains("No space left") {
        return Err(format!("the writer ended with {:?}", outcome.error).into());
    }
    // Mounting again discards the page cache, so the check reads what reached the device.
    volume.mount_again()?;
    std::fs::remove_file(volume.root().join("filler"))?;
    rustix::fs::syncfs(std::fs::File::open(volume.root())?)?;
    let (last, _) = check(&volume.path(), outcome.acknowledged)?;
    let resumed = Writer::start(Command::new(program()), &volume.path(), 50)?.finish()?;
    if !resumed.error.is_empty() || resumed.acknowledged <= last {
        return Err(format!("with free space, the writer ended with {:?}", resumed.error).into());
    }
    check(&volume.path(), resumed.acknowledged)?;
    println!("{} entries acknowledged, {last} found: {}", outcome.acknowledged, outcome.error);
    Ok(())
}

/// A copy shares its blocks with the original. The log is opened there, then the disk is filled.
pub(crate) fn xfs() -> Result<(), Failed> {
    let volume = Volume::make_of("xfs", 320)?;
    let first = Writer::start(Command::new(program()), &volume.path(), 300)?.finish()?;
    let copy = volume.root().join("copy");
    let mut copying = Command::new("cp");
    copying.args(["-a", "--reflink=always"]).arg(volume.path()).arg(&copy);
    if !copying.status()?.success() {
        return Err("this XFS makes no copies that share blocks".into());
    }
    fill_under_a_writer(&volume, Command::new(program()), &copy, first.acknowledged + 1)
}

/// A copy has holes where the original has unwritten blocks. The log is opened there, then the disk
/// is filled.
pub(crate) fn sparse_ext4() -> Result<(), Failed> {
    let volume = Volume::make(16)?;
    let first = Writer::start(Command::new(program()), &volume.path(), 300)?.finish()?;
    let copy = volume.root().join("copy");
    let mut copying = Command::new("cp");
    copying.args(["-a", "--sparse=always"]).arg(volume.path()).arg(&copy);
    if !copying.status()?.success() {
        return Err("the log could not be copied".into());
    }
    // The pause keeps the writer in the segments that were copied until the disk is full.
    let mut pausing = Command::new(program());
    pausing.env(PAUSE_AT, "0").stdin(Stdio::piped());
    fill_under_a_writer(&volume, pausing, &copy, first.acknowledged + 1)
}

fn fill_under_a_writer(
    volume: &Volume,
    writer: Command,
    log: &Path,
    from: u64,
) -> Result<(), Failed> {
    let mut writer = Writer::start(writer, log, u64::MAX)?;
    writer.wait_for(from)?;
    volume.fill()?;
    let outcome = writer.finish()?;
    if !outcome.error.starts_with("no space") {
        return Err(format!("the writer ended with {:?}", outcome.error).into());
    }
    let (last, _) = check(log, outcome.acknowledged)?;
    println!("{last} entries, of which the last came when the disk was full");
    Ok(())
}
