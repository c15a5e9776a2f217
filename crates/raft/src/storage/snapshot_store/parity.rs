//! Parity for the snapshot of a cluster's only voter, which has no other copy of its state.
//!
//! ```text
//!   0  magic "KVCTLPAR"     8  size of the snapshot u64     16  size of a chunk u32
//!  20  crc32 of each chunk of the snapshot file, then the crc32 of all bytes so far
//!      the stripes: stripe i is the XOR of the chunks whose number is i modulo their count
//! ```
//!
//! Numbers are little endian. One chunk of each stripe can be restored, so any damaged range that
//! is shorter than all stripes together can be. A small snapshot has a complete copy.
//!
//! A second copy of a large snapshot would double the writes, and keeping the previous snapshot
//! would delay every release of disk space.

use std::collections::BTreeMap;
use std::io;

use wal::File;
use wal::disk::{read_exact_at, uninterrupted, write_all_at};

use super::super::snapshot_file::{SnapshotError, SnapshotHeader, StopFlag, to_size};
use super::{Origin, SnapshotStore, Stored};
use crate::node::SnapshotPoint;
use crate::storage::state_machine::StateMachine;

const MAGIC: &[u8; 8] = b"KVCTLPAR";
const HEADER_BYTES: usize = 20;
const TEMPORARY: &str = "parity.writing";

/// There is a stripe for this many chunks, within [`STRIPES`].
const CHUNKS_PER_STRIPE: u64 = 32;
const STRIPES: std::ops::RangeInclusive<u64> = 16..=256;

/// Parity is written only if the disk has this multiple of its size free.
const FREE_FACTOR: u64 = 16;

/// How a file is divided.
#[derive(Clone, Copy, Debug)]
struct Layout {
    file_bytes: u64,
    chunk_bytes: u32,
}

/// A damaged file, with the chunks that were restored.
#[derive(Debug)]
pub(super) struct Mended {
    file: Option<Box<dyn File>>,
    layout: Layout,
    restored: BTreeMap<u64, Vec<u8>>,
}

impl Layout {
    fn chunks(self) -> u64 {
        self.file_bytes.div_ceil(self.chunk_bytes.into())
    }

    fn stripes(self) -> u64 {
        let wanted = (self.chunks() / CHUNKS_PER_STRIPE).clamp(*STRIPES.start(), *STRIPES.end());
        wanted.min(self.chunks())
    }

    fn table_bytes(self) -> u64 {
        self.chunks().saturating_mul(4).saturating_add(HEADER_BYTES as u64 + 4)
    }

    fn parity_bytes(self) -> u64 {
        self.table_bytes().saturating_add(self.stripes() * u64::from(self.chunk_bytes))
    }

    /// The offset and the size of a chunk.
    fn chunk(self, number: u64) -> (u64, usize) {
        let offset = number * u64::from(self.chunk_bytes);
        (offset, to_size((self.file_bytes - offset).min(self.chunk_bytes.into())))
    }

    fn read_chunk(self, file: &dyn File, number: u64, chunk: &mut Vec<u8>) -> io::Result<()> {
        let (offset, bytes) = self.chunk(number);
        chunk.resize(bytes, 0);
        read_exact_at(file, chunk, offset)
    }

    fn stripe_of(self, stripes: &mut [u8], chunk: u64) -> &mut [u8] {
        let mut stripes = stripes.chunks_mut(self.chunk_bytes as usize);
        stripes.nth(to_size(chunk % self.stripes())).unwrap_or_default()
    }
}

fn read_all(file: &dyn File) -> Option<Vec<u8>> {
    let (mut content, bytes) = (Vec::new(), to_size(file.len().ok()?));
    content.try_reserve_exact(bytes).ok()?;
    content.resize(bytes, 0);
    read_exact_at(file, &mut content, 0).ok().map(|()| content)
}

fn xor(stripe: &mut [u8], chunk: &[u8]) {
    stripe.iter_mut().zip(chunk).for_each(|(sum, byte)| *sum ^= byte);
}

fn encode(file: &dyn File, layout: Layout, stop: &StopFlag) -> io::Result<Vec<u8>> {
    let Layout { file_bytes, chunk_bytes } = layout;
    let mut parity = [MAGIC, &file_bytes.to_le_bytes()[..], &chunk_bytes.to_le_bytes()].concat();
    let (mut stripes, mut chunk) =
        (vec![0; to_size(layout.stripes()) * chunk_bytes as usize], vec![]);
    for number in 0..layout.chunks() {
        stop.check()?;
        layout.read_chunk(file, number, &mut chunk)?;
        parity.extend(crc32fast::hash(&chunk).to_le_bytes());
        xor(layout.stripe_of(&mut stripes, number), &chunk);
    }
    parity.extend(crc32fast::hash(&parity).to_le_bytes());
    parity.append(&mut stripes);
    Ok(parity)
}

fn layout_of(parity: &[u8]) -> Option<Layout> {
    let (file_bytes, rest) = parity.strip_prefix(MAGIC)?.split_first_chunk()?;
    let chunk_bytes = Some(u32::from_le_bytes(*rest.first_chunk()?)).filter(|it| *it > 0)?;
    let layout = Layout { file_bytes: u64::from_le_bytes(*file_bytes), chunk_bytes };
    (layout.parity_bytes() == parity.len() as u64).then_some(layout)
}

/// Returns `None` if no chunk is damaged, or if one cannot be restored.
fn mend(file: Option<Box<dyn File>>, mut parity: Vec<u8>) -> Option<Mended> {
    let layout = layout_of(&parity)?;
    let (table, stripes) = parity.split_at_mut(to_size(layout.table_bytes()));
    let (table, checksum) = table.split_last_chunk()?;
    (crc32fast::hash(table).to_le_bytes() == *checksum).then_some(())?;

    let (mut damaged, mut chunk) = (Vec::new(), Vec::new());
    let matches = |chunk: &[u8], sum: &[u8; 4]| crc32fast::hash(chunk).to_le_bytes() == *sum;
    for (number, checksum) in (0..).zip(table.get(HEADER_BYTES..)?.as_chunks().0) {
        let read = file.as_deref().map(|file| layout.read_chunk(file, number, &mut chunk));
        match read {
            Some(Ok(())) if matches(&chunk, checksum) => {
                xor(layout.stripe_of(stripes, number), &chunk);
            }
            _ => damaged.push((number, checksum)),
        }
    }
    let restore = |(number, checksum)| {
        let chunk = layout.stripe_of(stripes, number).get(..layout.chunk(number).1)?;
        matches(chunk, checksum).then(|| (number, chunk.to_vec()))
    };
    let restored: BTreeMap<_, _> = damaged.into_iter().map(restore).collect::<Option<_>>()?;
    (!restored.is_empty()).then_some(Mended { file, layout, restored })
}

impl SnapshotStore {
    /// Writes the parity of the own snapshot at `point`, if no other voter could replace it.
    pub(super) fn replace_parity(&self, point: &SnapshotPoint) -> io::Result<()> {
        let stored = Stored { position: point.position, origin: Origin::Own };
        self.remove_parity(stored)?;
        let file = self.disk.open(&stored.name())?;
        let file_bytes = file.len()?;
        let chunk_bytes = u32::try_from(file_bytes).unwrap_or(u32::MAX);
        let layout =
            Layout { file_bytes, chunk_bytes: chunk_bytes.min(self.options.block_bytes).max(1) };
        if point.configuration.voters().len() > 1
            || self.free_bytes() / FREE_FACTOR < layout.parity_bytes()
        {
            return Ok(());
        }
        let write = || {
            let out = self.disk.create(TEMPORARY)?;
            write_all_at(out.as_ref(), &encode(file.as_ref(), layout, &self.stop)?, 0)?;
            uninterrupted(|| out.sync_data())?;
            self.disk.rename(TEMPORARY, &stored.parity_name())?;
            uninterrupted(|| self.disk.sync())
        };
        write().inspect_err(|_| drop(self.disk.remove(TEMPORARY)))
    }

    /// Must precede the removal of the snapshot, which would otherwise count as missing.
    pub(super) fn remove_parity(&self, stored: Stored) -> io::Result<()> {
        let name = stored.parity_name();
        match stored.origin == Origin::Own && self.disk.list()?.contains(&name) {
            true => self.remove_if_there(&name),
            false => Ok(()),
        }
    }

    /// Opens a snapshot that is damaged or missing, if its parity can restore it.
    pub(super) fn open_mended(&self, stored: Stored) -> Option<Mended> {
        (stored.origin == Origin::Own).then_some(())?;
        let parity = read_all(self.disk.open(&stored.parity_name()).ok()?.as_ref())?;
        mend(self.disk.open(&stored.name()).ok(), parity)
    }

    /// The path of the parity of an intact snapshot, if it exists and does not match.
    pub(in crate::storage) fn damaged_parity(&self, stored: Stored) -> Option<String> {
        let name = (stored.origin == Origin::Own).then(|| stored.parity_name())?;
        let (parity, file) = (self.disk.open(&name).ok()?, self.disk.open(&stored.name()).ok()?);
        let matches = |parity: Vec<u8>| {
            let encoded = layout_of(&parity).map(|it| encode(file.as_ref(), it, &self.stop));
            encoded.is_some_and(|encoded| encoded.is_ok_and(|it| it == parity))
        };
        (!read_all(parity.as_ref()).is_some_and(matches)).then(|| self.disk.path(&name))
    }

    pub(in crate::storage) fn can_mend(&self, stored: Stored) -> bool {
        let verify = |file: Mended| self.read(&file, stored, |reader| reader.verify());
        self.open_mended(stored).is_some_and(|file| verify(file).is_ok())
    }

    /// Like [`restore`](Self::restore), and uses the parity if the file is damaged. It then also
    /// returns the damage.
    pub(in crate::storage) fn restore_or_mend<M: StateMachine>(
        &self,
        stored: Stored,
    ) -> Result<(SnapshotHeader, M, Option<SnapshotError>), SnapshotError> {
        match self.restore(stored) {
            Ok((header, machine)) => Ok((header, machine, None)),
            Err(damage @ SnapshotError::Damaged { .. }) => match self.open_mended(stored) {
                Some(file) => self.restore_from(&file, stored).map(|it| (it.0, it.1, Some(damage))),
                None => Err(damage),
            },
            Err(error) => Err(error),
        }
    }
}

impl File for Mended {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        if offset >= self.layout.file_bytes {
            return Ok(0);
        }
        let number = offset / u64::from(self.layout.chunk_bytes);
        let (start, bytes) = self.layout.chunk(number);
        let skipped = to_size(offset - start);
        let (buffer, _) = buffer.split_at_mut(buffer.len().min(bytes - skipped));
        match (self.restored.get(&number), &self.file) {
            (Some(chunk), _) => io::Read::read(&mut chunk.split_at(skipped).1, buffer),
            (None, Some(file)) => file.read_at(buffer, offset),
            (None, None) => Err(io::ErrorKind::NotFound.into()),
        }
    }

    fn write_at(&self, _buffer: &[u8], _offset: u64) -> io::Result<usize> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn sync_all(&self) -> io::Result<()> {
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.layout.file_bytes)
    }

    fn set_len(&self, _bytes: u64) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn drop_cache(&self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use wal::sim_disk::{Random, SimDisk};

    use super::*;

    const CHUNK_BYTES: u32 = 10;

    fn file_of(content: &[u8]) -> Box<dyn File> {
        let file = SimDisk::default().disk().create("file").unwrap();
        write_all_at(file.as_ref(), content, 0).unwrap();
        file
    }

    fn with_parity(bytes: u64) -> (Vec<u8>, Vec<u8>) {
        let content = Vec::from_iter((0..bytes).map(|at| (at * at % 251) as u8 + 1));
        let layout = Layout { file_bytes: bytes, chunk_bytes: CHUNK_BYTES };
        let parity = encode(file_of(&content).as_ref(), layout, &StopFlag::default()).unwrap();
        (content, parity)
    }

    fn mended(damaged: Option<&[u8]>, parity: &[u8]) -> Option<Vec<u8>> {
        let file = mend(damaged.map(file_of), parity.to_vec())?;
        let mut content = vec![0; file.len().unwrap() as usize];
        read_exact_at(&file, &mut content, 0).unwrap();
        Some(content)
    }

    #[test]
    fn any_range_of_fifteen_chunks_is_restored() {
        let (content, parity) = with_parity(1003);
        assert_eq!(mended(Some(&content), &parity), None);
        for start in 0..content.len() {
            let mut damaged = content.clone();
            damaged.iter_mut().skip(start).take(150).for_each(|byte| *byte = 0);
            assert_eq!(mended(Some(&damaged), &parity).as_ref(), Some(&content), "{start}");
        }
        assert_eq!(mended(Some(&content[..860]), &parity), Some(content.clone()));
        assert_eq!(mended(Some(&content[..800]), &parity), None);
    }

    #[test]
    fn only_a_small_file_is_restored_without_the_original() {
        let (content, parity) = with_parity(155);
        assert_eq!(mended(None, &parity), Some(content));
        assert_eq!(mended(None, &with_parity(161).1), None);
    }

    #[test]
    fn damaged_parity_gives_the_right_file_or_none() {
        let ((content, parity), mut random) = (with_parity(333), Random::new(1));
        for _ in 0..5000 {
            let mut parity = parity.clone();
            let at = random.below(parity.len() as u64) as usize;
            match random.below(4) {
                0 => parity.truncate(at),
                _ => parity[at] = random.below(256) as u8,
            }
            assert!(mended(Some(&content[..300]), &parity).is_none_or(|it| it == content));
        }
    }
}
