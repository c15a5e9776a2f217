//! Replaces several segment files as one atomic operation, although each needs its own rename.
//!
//! The renames are first recorded in an intent file:
//!
//! ```text
//! SALVAGE     two copies of the same text, each padded with zeros to a multiple of 512 bytes:
//!             a line with the version, a line for each old file to set aside, a line for each new
//!             file to move into place, and a line with the CRC-32 of the preceding lines
//! ```
//!
//! # Steps
//!
//! Each step is durable before the next one starts. The new files must already be durable under
//! their temporary names.
//!
//! 1. Write the list under a temporary name.
//! 2. Rename it to `SALVAGE`. This is the commit point.
//! 3. Set the old files aside, by renaming them to `*.lost.N`.
//! 4. Rename the new files to their segment names.
//! 5. Remove `SALVAGE`.
//!
//! # Crash safety
//!
//! The log does not open while `SALVAGE` exists, so it never sees a mix of old and new files. Steps
//! 3 to 5 are idempotent, because the directory listing shows which renames remain: an old file is
//! set aside only if its `*.lost.N` name does not exist yet, and a new file is moved only if it
//! still has its temporary name. If another program has removed one of these files, the listing can
//! be [ambiguous](Exchange::is_ambiguous), and the exchange must be undone instead of finished.

use std::io;

use crate::disk::{Disk, read_exact_at, uninterrupted, write_all_at};
use crate::error::{Failure, OpenError};
use crate::segment::{parse_segment_name, segment_name};

const NAME: &str = "SALVAGE";

/// The name of the list before the commit. Its suffix makes opening remove it as a temporary file.
const UNFINISHED: &str = "SALVAGE.wal.tmp";

const FIRST_WORD: &str = "salvage";
const VERSION: u32 = 1;
const SECTOR_BYTES: usize = 512;

/// The size limit for reading the list. The list for a 1 TiB log of default-sized segments is far
/// smaller.
const LIST_BYTES_MAX: u64 = 64 << 20;

const PREPARED_SUFFIX: &str = "-salvage.wal.tmp";

/// The temporary name of the replacement for a segment.
pub(crate) fn prepared_name(sequence: u64) -> String {
    let name = segment_name(sequence);
    format!("{}{PREPARED_SUFFIX}", name.split('.').next().unwrap_or_default())
}

/// The renames that set old segments aside and move new ones into place.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Exchange {
    /// Pairs of a segment name and its `*.lost.N` name.
    aside: Vec<(String, String)>,
    /// Pairs of a temporary name and its segment name.
    put: Vec<(String, String)>,
}

/// Whether an exchange is in progress, so that the directory may mix old and new segments.
pub(crate) fn is_under_way(names: &[String]) -> bool {
    names.iter().any(|name| name == NAME)
}

fn names(disk: &dyn Disk) -> Result<Vec<String>, Failure> {
    disk.list().map_err(|error| Failure::new("list", disk.path(""), error))
}

fn sync(disk: &dyn Disk) -> Result<(), Failure> {
    uninterrupted(|| disk.sync())
        .map_err(|error| Failure::new("sync directory", disk.path(""), error))
}

fn rename(disk: &dyn Disk, from: &str, to: &str) -> Result<(), Failure> {
    disk.rename(from, to).map_err(|error| Failure::new("rename", disk.path(from), error))
}

impl Exchange {
    /// Adds a rename of `name` to the first `*.lost.N` name that is not in `names`.
    pub(crate) fn put_aside(&mut self, name: &str, names: &[String]) {
        let aside = |number: u64| format!("{name}.lost.{number}");
        let number = (0..).find(|number| !names.contains(&aside(*number))).unwrap_or_default();
        self.aside.push((name.to_owned(), aside(number)));
    }

    pub(crate) fn put(&mut self, prepared: &str, name: &str) {
        self.put.push((prepared.to_owned(), name.to_owned()));
    }

    pub(crate) fn names_aside(&self) -> impl Iterator<Item = &str> {
        self.aside.iter().map(|(_, aside)| aside.as_str())
    }

    /// Whether `name` is a temporary file of an exchange: a new segment, or the uncommitted list.
    pub(crate) fn is_prepared_name(name: &str) -> bool {
        name == UNFINISHED || name.ends_with(PREPARED_SUFFIX)
    }

    /// Reads the committed exchange of a directory, if there is one.
    pub(crate) fn read(disk: &dyn Disk) -> Result<Option<Exchange>, OpenError> {
        if !is_under_way(&names(disk)?) {
            return Ok(None);
        }
        let path = disk.path(NAME);
        let bytes = read_file(disk).map_err(|error| Failure::new("read", &path, error))?;
        let (first, second) = bytes.split_at(bytes.len() / 2);
        match decode(first).or_else(|| decode(second)) {
            Some((VERSION, exchange)) => Ok(Some(exchange)),
            Some((version, _)) => {
                Err(OpenError::Unsupported { segment: path, version, features: 0 })
            }
            None => {
                let what = "both copies of the salvage file list are corrupt; the *.lost.* files \
                            in the same directory are the ones that were to be set aside";
                let error = io::Error::new(io::ErrorKind::InvalidData, what);
                Err(Failure::new("read", &path, error).into())
            }
        }
    }

    fn encode(&self) -> Vec<u8> {
        let mut text = format!("{FIRST_WORD} {VERSION}\n");
        let lines = self.aside.iter().map(|names| ("aside", names));
        for (word, (from, to)) in lines.chain(self.put.iter().map(|names| ("put", names))) {
            text.push_str(&format!("{word} {from} {to}\n"));
        }
        let crc = crc32fast::hash(text.as_bytes());
        text.push_str(&format!("crc {crc:08x}\n"));
        let mut copy = text.into_bytes();
        copy.resize(copy.len().next_multiple_of(SECTOR_BYTES), 0);
        copy.repeat(2)
    }

    /// Writes and syncs the list under its temporary name, where it has no effect yet.
    pub(crate) fn write(&self, disk: &dyn Disk) -> Result<(), Failure> {
        let path = disk.path(UNFINISHED);
        if names(disk)?.iter().any(|name| name == UNFINISHED) {
            disk.remove(UNFINISHED).map_err(|error| Failure::new("remove", &path, error))?;
        }
        let written = || {
            let file = disk.create(UNFINISHED)?;
            write_all_at(&*file, &self.encode(), 0)?;
            uninterrupted(|| file.sync_all())
        };
        written().map_err(|error| Failure::new("write", &path, error))
    }

    /// Durably commits the list that was just [written](Exchange::write). A committed list is never
    /// rewritten, because a torn rewrite would lose the only record of the remaining renames.
    pub(crate) fn commit(disk: &dyn Disk) -> Result<(), Failure> {
        rename(disk, UNFINISHED, NAME)?;
        sync(disk)
    }

    /// Performs the remaining renames, and removes the list.
    pub(crate) fn finish(&self, disk: &dyn Disk) -> Result<(), Failure> {
        let before = names(disk)?;
        for (from, to) in self.aside.iter().filter(|names| self.needs_set_aside(names, &before)) {
            rename(disk, from, to)?;
        }
        // The old files must be durably set aside first. Otherwise a crash could persist only the
        // second rename, which would overwrite an old file.
        sync(disk)?;
        for (from, to) in self.put.iter().filter(|(from, _)| before.contains(from)) {
            rename(disk, from, to)?;
        }
        sync(disk)?;
        if is_under_way(&before) {
            disk.remove(NAME).map_err(|error| Failure::new("remove", disk.path(NAME), error))?;
            sync(disk)?;
        }
        Ok(())
    }

    /// Whether an old file still has to be set aside. If its replacement no longer has the
    /// temporary name, the file under the segment name is that replacement.
    fn needs_set_aside(&self, (from, to): &(String, String), names: &[String]) -> bool {
        let mut new = self.put.iter().filter(|(_, name)| name == from);
        let is_old = new.all(|(prepared, _)| names.contains(prepared));
        is_old && names.contains(from) && !names.contains(to)
    }

    /// Whether a file under a segment name may be either the old one or its replacement, because
    /// neither the temporary name nor the `*.lost.N` name exists.
    pub(crate) fn is_ambiguous(&self, disk: &dyn Disk) -> Result<bool, Failure> {
        let names = names(disk)?;
        let mut moved = self.put.iter().filter(|(prepared, _)| !names.contains(prepared));
        Ok(moved.any(|(_, name)| self.may_be_old(name, &names)))
    }

    /// Whether `name` has an old file that the listing does not show as set aside.
    fn may_be_old(&self, name: &str, names: &[String]) -> bool {
        self.aside.iter().any(|(from, to)| from == name && !names.contains(to))
    }

    /// Reverses the renames, and removes the list. A crash leaves the exchange committed and at an
    /// earlier step, from which it can be finished or undone again.
    pub(crate) fn undo(&self, disk: &dyn Disk) -> Result<(), Failure> {
        let names = names(disk)?;
        for (prepared, name) in &self.put {
            // An old file must never get a temporary name, under which it would be deleted.
            if !names.contains(prepared) && names.contains(name) && !self.may_be_old(name, &names) {
                rename(disk, name, prepared)?;
            }
        }
        // The new files must durably vacate the segment names before the old files return to them.
        sync(disk)?;
        for (name, aside) in self.aside.iter().filter(|(_, aside)| names.contains(aside)) {
            rename(disk, aside, name)?;
        }
        sync(disk)?;
        disk.remove(NAME).map_err(|error| Failure::new("remove", disk.path(NAME), error))?;
        sync(disk)
    }
}

fn read_file(disk: &dyn Disk) -> io::Result<Vec<u8>> {
    let file = disk.open(NAME)?;
    let length = file.len()?;
    if length > LIST_BYTES_MAX {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    let mut bytes = vec![0; usize::try_from(length).map_err(io::Error::other)?];
    let half = bytes.len() / 2;
    let (first, second) = bytes.split_at_mut(half);
    let failed = read_exact_at(&*file, first, 0).err();
    match (failed, read_exact_at(&*file, second, half as u64)) {
        (Some(error), Err(_)) => Err(error),
        // An unreadable copy is zeroed, so that it fails to decode and the other copy is used.
        (Some(_), Ok(())) => {
            first.fill(0);
            Ok(bytes)
        }
        (None, Err(_)) => {
            second.fill(0);
            Ok(bytes)
        }
        (None, Ok(())) => Ok(bytes),
    }
}

/// Decodes one copy into its version and its list. Returns `None` if the copy is corrupt.
fn decode(copy: &[u8]) -> Option<(u32, Exchange)> {
    let length = copy.iter().rposition(|byte| *byte != 0)?.saturating_add(1);
    let text = std::str::from_utf8(copy.get(..length)?).ok()?;
    let (lines, crc) = text.strip_suffix('\n')?.rsplit_once("\ncrc ")?;
    let covered = text.get(..lines.len().saturating_add(1))?;
    if format!("{:08x}", crc32fast::hash(covered.as_bytes())) != crc {
        return None;
    }
    let mut lines = lines.lines();
    let version = lines.next()?.strip_prefix(FIRST_WORD)?.trim().parse().ok()?;
    let mut exchange = Exchange::default();
    if version != VERSION {
        return Some((version, exchange));
    }
    for line in lines {
        let mut words = line.split(' ');
        let (word, from, to) = (words.next()?, words.next()?, words.next()?);
        let names = (from.to_owned(), to.to_owned());
        match word {
            "aside" if is_aside(from, to) => exchange.aside.push(names),
            "put" if prepared_name(parse_segment_name(to)?) == from => exchange.put.push(names),
            _ => return None,
        }
    }
    Some((version, exchange))
}

fn is_aside(name: &str, aside: &str) -> bool {
    let number = aside.strip_prefix(name).and_then(|rest| rest.strip_prefix(".lost."));
    parse_segment_name(name).is_some() && number.is_some_and(|it| it.parse::<u64>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exchange() -> Exchange {
        let mut exchange = Exchange::default();
        let taken = [format!("{}.lost.0", segment_name(2))];
        exchange.put_aside(&segment_name(1), &taken);
        exchange.put_aside(&segment_name(2), &taken);
        exchange.put(&prepared_name(2), &segment_name(2));
        exchange
    }

    #[test]
    fn a_list_is_written_in_these_very_bytes() {
        let bytes = exchange().encode();
        assert_eq!(bytes.len(), 1024);
        let text = "salvage 1\n\
             aside 0000000000000001.wal 0000000000000001.wal.lost.0\n\
             aside 0000000000000002.wal 0000000000000002.wal.lost.1\n\
             put 0000000000000002-salvage.wal.tmp 0000000000000002.wal\n\
             crc d2c03384\n";
        assert_eq!(String::from_utf8_lossy(&bytes[..text.len()]), text);
        assert_eq!(bytes[..512], bytes[512..]);
        assert!(bytes[text.len()..512].iter().all(|byte| *byte == 0));
    }

    #[test]
    fn a_list_is_read_if_one_of_its_copies_is_whole_and_never_read_wrongly() {
        let bytes = exchange().encode();
        let (first, second) = bytes.split_at(512);
        assert_eq!(decode(first), Some((VERSION, exchange())));
        for at in 0..bytes.len() / 2 {
            let mut changed = first.to_vec();
            changed[at] ^= 1 << (at % 8);
            let read = decode(&changed);
            assert!(read.is_none(), "byte {at}: {read:?}");
        }
        assert_eq!(decode(second), Some((VERSION, exchange())));
        assert_eq!(decode(&[0; 512]), None);
        assert_eq!(decode(b""), None);
    }
}
