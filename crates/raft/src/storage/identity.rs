//! The identity file, which records the server's ID and incarnation, its boot number, and its
//! cluster and log.
//!
//! The file has two copies of the identity, one sector each, which are overwritten alternately. A
//! torn write therefore damages at most one. The copies are a page apart, because a disk or a file
//! system may lose a whole page at once. The file is preallocated and never grows.
//!
//! ```text
//! one sector, 512 bytes, little endian:
//!   0  magic "KVCTLID1"      8  version u16        10  stage u8       11  length of the name u8
//!  12  recovery u32         16  sequence u64       24  incarnation u64
//!  32  boot u64             40  founding [u8; 16]  56  name [u8; 32]
//!  88  log u128, zero if there is none yet                            104  nonce u64
//! 112  previous incarnation u64, zero if there is none
//! 120  why that incarnation ended, u8: 1 for a move, 2 for a rollback  121  zeros
//! 508  crc32 of the 508 bytes before it
//! ```
//!
//! The sector with the higher sequence number is current. A new stage or incarnation is written to
//! both sectors before the server acts on it, whereas a new boot number is written to only one. If
//! one sector is corrupt, at most the last boot number is therefore lost, and the next start adds
//! two so that it does not reuse that number. If both are corrupt, the server has lost history.
//!
//! The log ID detects a log that belongs to another server or to an earlier incarnation.
//!
//! The nonce is a random number for each start. An older copy of the directory can reach the same
//! boot number again, but with a different nonce.
//!
//! The version makes older programs refuse a directory that they would misinterpret:
//!
//! - 6: the directory was never recovered.
//! - 7: the directory was recovered. An older program would use the old cluster's data instead of
//!   that in `recovered-N/`.
//! - 8 and 9: like 6 and 7, with a previous incarnation that the cluster may still list. An older
//!   program would wait forever for the cluster to list the current one.

use std::io;

use serde::{Deserialize, Serialize};
use wal::{Disk, File, LogId};

use super::atomic_file::replace_file;
use crate::ClusterId;
use crate::node::{Boot, Incarnation, Member, NodeId};

/// The file's name.
pub(super) const NAME: &str = "identity";
const SECTOR: usize = 512;
/// The offset of the log ID in a sector.
const LOG_AT: usize = 88;
/// The offset of the nonce in a sector.
const NONCE_AT: usize = 104;
/// The amount that is added to the version if there is a previous incarnation.
const VERSION_WITH_PREVIOUS: u16 = 2;
/// The offset of the previous incarnation in a sector.
const PREVIOUS_AT: usize = 112;
/// The offsets of the two sectors in the file.
const OFFSETS: [u64; 2] = [0, 4096];
const MAGIC: &[u8; 8] = b"KVCTLID1";
/// The versions of a directory that was never recovered, and of one that was.
const VERSION: u16 = 6;
const VERSION_RECOVERED: u16 = 7;

/// A server's progress in bootstrapping or joining a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The server has an incarnation, but no cluster and no log.
    New,
    /// The server has agreed to bootstrap the cluster with this ID, which is a hash of the initial
    /// cluster. It has no log yet, and agrees to no other cluster while in this stage.
    Agreed(ClusterId),
    /// The server has bootstrapped or joined the cluster, and has a log.
    Member {
        /// The cluster.
        cluster: ClusterId,
        /// The ID of this server's log.
        log: LogId,
    },
    /// The server has been added to this existing cluster, and cannot join another. It has no log
    /// yet.
    Joined(ClusterId),
}

/// One start of a server on its directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct BootId {
    /// The number of starts, including this one.
    pub boot: Boot,
    /// A random number. It distinguishes starts that have the same boot number after a rollback.
    pub nonce: u64,
}

impl BootId {
    /// Whether this start cannot be `seen` or a successor of it, which indicates a rollback.
    #[must_use]
    pub fn is_rolled_back_from(self, seen: BootId) -> bool {
        self.boot < seen.boot || self.boot == seen.boot && self.nonce != seen.nonce
    }
}

/// The contents of the identity file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The server's ID and the incarnation of its data directory.
    pub member: Member,
    /// The boot number of this start.
    pub boot: Boot,
    /// A random number that distinguishes this start from a start of an older copy of the
    /// directory.
    pub nonce: u64,
    /// The progress in bootstrapping or joining a cluster.
    pub stage: Stage,
    /// The last recovery of this directory, counted from 1; 0 if there was none.
    pub recovery: u32,
    /// The previous incarnation, if the server has changed its incarnation and kept its log; see
    /// [`DataDir::reincarnate`](super::DataDir::reincarnate).
    pub previous: Option<Predecessor>,
}

/// The incarnation that a data directory has given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Predecessor {
    /// That incarnation.
    pub incarnation: Incarnation,
    /// Why it ended.
    pub cause: SuccessionCause,
}

/// Why a data directory has given up an incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum SuccessionCause {
    /// The directory has lost nothing. Usually this server or other servers have new addresses.
    Move = 1,
    /// This directory, or too many others, were replaced with older copies.
    Rollback = 2,
}

impl Identity {
    /// The boot number and nonce of this start.
    #[must_use]
    pub fn boot_id(&self) -> BootId {
        BootId { boot: self.boot, nonce: self.nonce }
    }
}

/// Why the identity of a directory cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The disk failed.
    #[error("{path}: {source}")]
    Io {
        /// The file.
        path: String,
        /// The cause.
        source: io::Error,
    },
    /// Both copies are unreadable.
    #[error("{path}: both copies of this server's identity are damaged")]
    Damaged {
        /// The file.
        path: String,
    },
    /// Another version of the program wrote it.
    #[error(
        "{path}: unsupported identity file version {version} (this program supports version \
         {VERSION}); use the program that wrote it"
    )]
    Version {
        /// The file.
        path: String,
        /// Its version.
        version: u16,
    },
}

/// An open identity file.
#[derive(Debug)]
pub(super) struct IdentityFile {
    file: Box<dyn File>,
    path: String,
    sequence: u64,
    /// Whether one of the sectors was corrupt or unreadable when the file was opened.
    is_damaged: bool,
    identity: Identity,
}

enum Sector {
    Valid(u64, Identity),
    Corrupt,
    Version(u16),
}

impl IdentityFile {
    /// Whether the directory has an identity file.
    pub(super) fn exists(disk: &dyn Disk) -> io::Result<bool> {
        Ok(disk.list()?.iter().any(|name| name == NAME))
    }

    /// Creates the identity file of a new server, and syncs the file and the directory.
    pub(super) fn create(disk: &dyn Disk, member: Member) -> Result<Self, IdentityError> {
        let (boot, stage) = (Boot(0), Stage::New);
        let identity = Identity { member, boot, nonce: 0, stage, recovery: 0, previous: None };
        Self::put(disk, identity)
    }

    /// Creates or replaces the file, atomically and durably.
    pub(super) fn put(disk: &dyn Disk, identity: Identity) -> Result<Self, IdentityError> {
        let path = disk.path(NAME);
        let io = |source| IdentityError::Io { path: path.clone(), source };
        let file = replace_file(disk, NAME, |file| Self::write_new(file, &identity));
        let file = file.map_err(io)?;
        Ok(Self { file, path, sequence: 2, is_damaged: false, identity })
    }

    /// Writes both copies to a file that will be renamed to the identity file. Does not sync it.
    pub(super) fn write_new(file: &dyn File, identity: &Identity) -> io::Result<()> {
        OFFSETS.into_iter().zip(1..).try_for_each(|(place, sequence)| {
            wal::disk::write_all_at(file, &encode(sequence, identity), place)
        })
    }

    /// Reads the file without modifying it.
    pub(super) fn open(disk: &dyn Disk) -> Result<Self, IdentityError> {
        let path = disk.path(NAME);
        let io = |source| IdentityError::Io { path: path.clone(), source };
        let file = disk.open(NAME).map_err(io)?;
        // The page cache may have data that never reached the disk, so sync and bypass it.
        file.sync_all().map_err(io)?;
        file.drop_cache().map_err(io)?;
        let sectors = OFFSETS.map(|place| read_sector(file.as_ref(), place));
        if let [Sector::Version(version), _] | [_, Sector::Version(version)] = sectors {
            return Err(IdentityError::Version { path, version });
        }
        let rotten = sectors.iter().any(|sector| matches!(sector, Sector::Corrupt));
        let newest = sectors
            .into_iter()
            .filter_map(|sector| match sector {
                Sector::Valid(sequence, identity) => Some((sequence, identity)),
                _ => None,
            })
            .max_by_key(|(sequence, _)| *sequence);
        let Some((sequence, identity)) = newest else {
            return Err(IdentityError::Damaged { path });
        };
        Ok(Self { file, path, sequence, is_damaged: rotten, identity })
    }

    /// Durably records a new start with this nonce, and repairs a corrupt sector.
    pub(super) fn count_start(&mut self, nonce: u64) -> Result<(), IdentityError> {
        let raise = if self.is_damaged { 2 } else { 1 };
        let boot = Boot(self.identity.boot.0 + raise);
        let identity = Identity { boot, nonce, ..self.identity.clone() };
        self.write(identity.clone())?;
        if self.is_damaged {
            self.write(identity)?;
        }
        Ok(())
    }

    /// Whether a sector was corrupt at opening. `count_start` repairs it.
    pub(super) fn was_repaired(&self) -> bool {
        self.is_damaged
    }

    pub(super) fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Durably records a new stage.
    pub(super) fn set_stage(&mut self, stage: Stage) -> Result<(), IdentityError> {
        self.write_both(Identity { stage, ..self.identity.clone() })
    }

    /// Durably records a new incarnation, and keeps the current one as `previous`.
    pub(super) fn reincarnate(
        &mut self,
        incarnation: Incarnation,
        cause: SuccessionCause,
    ) -> Result<(), IdentityError> {
        let previous = Some(Predecessor { incarnation: self.identity.member.incarnation, cause });
        let member = Member { incarnation, ..self.identity.member };
        self.write_both(Identity { member, previous, ..self.identity.clone() })
    }

    /// Durably removes the previous incarnation, once no configuration lists it.
    pub(super) fn forget_previous(&mut self) -> Result<(), IdentityError> {
        self.write_both(Identity { previous: None, ..self.identity.clone() })
    }

    /// Writes both sectors, so that the change survives the corruption of either.
    fn write_both(&mut self, identity: Identity) -> Result<(), IdentityError> {
        self.write(identity.clone())?;
        self.write(identity)
    }

    /// Overwrites the older sector and syncs it.
    fn write(&mut self, identity: Identity) -> Result<(), IdentityError> {
        let io = |source| IdentityError::Io { path: self.path.clone(), source };
        let sequence = self.sequence + 1;
        let [odd, even] = OFFSETS;
        let place = if sequence % 2 == 1 { odd } else { even };
        wal::disk::write_all_at(self.file.as_ref(), &encode(sequence, &identity), place)
            .map_err(io)?;
        self.file.sync_data().map_err(io)?;
        self.sequence = sequence;
        self.identity = identity;
        Ok(())
    }
}

fn encode(sequence: u64, identity: &Identity) -> [u8; SECTOR] {
    let (stage, founding) = match identity.stage {
        Stage::New => (0, ClusterId::default()),
        Stage::Agreed(founding) => (1, founding),
        Stage::Member { cluster, .. } => (2, cluster),
        Stage::Joined(founding) => (3, founding),
    };
    let name = identity.member.id.as_str();
    let name_length = u8::try_from(name.len()).unwrap_or(0);
    let mut sector = Vec::with_capacity(SECTOR);
    sector.extend_from_slice(MAGIC);
    let version = if identity.recovery == 0 { VERSION } else { VERSION_RECOVERED };
    let version = version + identity.previous.map_or(0, |_| VERSION_WITH_PREVIOUS);
    sector.extend_from_slice(&version.to_le_bytes());
    sector.extend_from_slice(&[stage, name_length]);
    sector.extend_from_slice(&identity.recovery.to_le_bytes());
    for number in [sequence, identity.member.incarnation.0, identity.boot.0] {
        sector.extend_from_slice(&number.to_le_bytes());
    }
    sector.extend_from_slice(&founding.0);
    sector.extend_from_slice(name.as_bytes());
    sector.resize(LOG_AT, 0);
    if let Stage::Member { log, .. } = identity.stage {
        sector.extend_from_slice(&log.0.to_le_bytes());
    }
    sector.resize(NONCE_AT, 0);
    sector.extend_from_slice(&identity.nonce.to_le_bytes());
    if let Some(Predecessor { incarnation, cause }) = identity.previous {
        sector.extend_from_slice(&incarnation.0.to_le_bytes());
        sector.push(cause as u8);
    }
    sector.resize(SECTOR - 4, 0);
    let checksum = crc32fast::hash(&sector);
    sector.extend_from_slice(&checksum.to_le_bytes());
    sector.try_into().unwrap_or([0; SECTOR])
}

fn read_sector(file: &dyn File, place: u64) -> Sector {
    let mut sector = [0; SECTOR];
    match wal::disk::read_exact_at(file, &mut sector, place) {
        // A read error is treated as corruption, because the other copy may be intact.
        Err(_) => Sector::Corrupt,
        Ok(()) => decode(&sector).unwrap_or(Sector::Corrupt),
    }
}

fn decode(sector: &[u8; SECTOR]) -> Option<Sector> {
    let (body, checksum) = sector.split_last_chunk::<4>()?;
    if crc32fast::hash(body) != u32::from_le_bytes(*checksum) || !body.starts_with(MAGIC) {
        return None;
    }
    let number = |offset: usize| -> Option<u64> {
        Some(u64::from_le_bytes(body.get(offset..offset + 8)?.try_into().ok()?))
    };
    let version = u16::from_le_bytes(body.get(8..10)?.try_into().ok()?);
    let (incarnation, previous) = (number(24)?, number(PREVIOUS_AT)?);
    let cause = match body.get(PREVIOUS_AT + 8)? {
        2 => SuccessionCause::Rollback,
        // Release 0.2.0 stored no cause, but kept the upper 32 bits after a rollback.
        0 if incarnation >> 32 == previous >> 32 => SuccessionCause::Rollback,
        _ => SuccessionCause::Move,
    };
    let previous = Predecessor { incarnation: Incarnation(previous), cause };
    let previous = (version >= VERSION + VERSION_WITH_PREVIOUS).then_some(previous);
    let recovery = match version - previous.map_or(0, |_| VERSION_WITH_PREVIOUS) {
        VERSION => 0,
        VERSION_RECOVERED => u32::from_le_bytes(body.get(12..16)?.try_into().ok()?),
        _ => return Some(Sector::Version(version)),
    };
    let founding = ClusterId(body.get(40..56)?.try_into().ok()?);
    let stage = match body.get(10)? {
        0 => Stage::New,
        1 => Stage::Agreed(founding),
        2 => {
            let log = body.get(LOG_AT..LOG_AT + 16)?.try_into().ok()?;
            Stage::Member { cluster: founding, log: LogId(u128::from_le_bytes(log)) }
        }
        3 => Stage::Joined(founding),
        _ => return None,
    };
    let name = body.get(56..56 + usize::from(*body.get(11)?))?;
    let id = NodeId::new(std::str::from_utf8(name).ok()?).ok()?;
    let member = Member { id, incarnation: Incarnation(incarnation) };
    let (boot, nonce) = (Boot(number(32)?), number(NONCE_AT)?);
    Some(Sector::Valid(number(16)?, Identity { member, boot, nonce, stage, recovery, previous }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stage() -> Stage {
        Stage::Member { cluster: ClusterId([9; 16]), log: LogId(0x0001_0203_0405_0607) }
    }

    fn identity() -> Identity {
        let member = Member { id: NodeId::new("s1").unwrap(), incarnation: Incarnation(77) };
        Identity {
            member,
            boot: Boot(5),
            nonce: 0x0203,
            stage: stage(),
            recovery: 0,
            previous: None,
        }
    }

    #[test]
    fn a_sector_has_these_very_bytes() {
        let sector = encode(3, &identity());
        let expected: Vec<u8> = [
            b"KVCTLID1".as_slice(),
            &[6, 0, 2, 2, 0, 0, 0, 0],
            &[3, 0, 0, 0, 0, 0, 0, 0, 77, 0, 0, 0, 0, 0, 0, 0, 5, 0, 0, 0, 0, 0, 0, 0],
            &[9; 16],
            b"s1",
            &[0; 30],
            &[7, 6, 5, 4, 3, 2, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0],
            &[3, 2, 0, 0, 0, 0, 0, 0],
        ]
        .concat();
        assert_eq!(&sector[..expected.len()], expected);
        assert!(sector[expected.len()..508].iter().all(|&byte| byte == 0));
        assert!(matches!(decode(&sector), Some(Sector::Valid(3, read)) if read == identity()));
    }

    #[test]
    fn a_recovered_directory_has_another_version_and_says_which_recovery_counts() {
        let recovered = Identity { recovery: 3, ..identity() };
        let sector = encode(3, &recovered);
        assert_eq!(&sector[8..16], [7, 0, 2, 2, 3, 0, 0, 0]);
        assert!(matches!(decode(&sector), Some(Sector::Valid(3, read)) if read == recovered));
    }

    #[test]
    fn a_rollback_that_release_0_2_0_has_stored_is_recognized_by_the_upper_bits() {
        let present = identity().member.incarnation.0;
        for (flipped, cause) in [(1, SuccessionCause::Rollback), (1 << 32, SuccessionCause::Move)] {
            let previous = Predecessor { incarnation: Incarnation(present ^ flipped), cause };
            let written = Identity { previous: Some(previous), ..identity() };
            let mut sector = encode(3, &written);
            sector[PREVIOUS_AT + 8] = 0;
            let checksum = crc32fast::hash(&sector[..SECTOR - 4]);
            sector[SECTOR - 4..].copy_from_slice(&checksum.to_le_bytes());
            assert!(matches!(decode(&sector), Some(Sector::Valid(3, read)) if read == written));
        }
    }

    #[test]
    fn a_previous_incarnation_has_versions_of_its_own() {
        for (recovery, version) in [(0, 8), (3, 9)] {
            let previous =
                Predecessor { incarnation: Incarnation(5), cause: SuccessionCause::Move };
            let moved = Identity { previous: Some(previous), recovery, ..identity() };
            let sector = encode(3, &moved);
            assert_eq!((sector[8], sector[112]), (version, 5));
            assert!(matches!(decode(&sector), Some(Sector::Valid(3, read)) if read == moved));
        }
    }

    #[test]
    fn every_flipped_bit_of_a_sector_is_noticed() {
        let sector = encode(3, &identity());
        for bit in 0..SECTOR * 8 {
            let mut flipped = sector;
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(decode(&flipped).is_none(), "bit {bit}");
        }
    }

    #[test]
    fn a_start_counts_and_a_rotten_sector_makes_it_count_by_two() {
        let directory = tempfile::tempdir().unwrap();
        let disk = wal::RealDisk::open(directory.path()).unwrap();
        let member = identity().member;
        IdentityFile::create(disk.as_ref(), member).unwrap();
        let start = || {
            let mut opened = IdentityFile::open(disk.as_ref()).unwrap();
            opened.count_start(8).unwrap();
            opened.identity().clone()
        };
        assert_eq!(start().boot, Boot(1));
        assert_eq!(start().boot, Boot(2));
        let mut last = Boot(2);
        for rotten in [0, 1, 0] {
            let file = disk.open(NAME).unwrap();
            let place = OFFSETS[rotten] + 30;
            wal::disk::write_all_at(file.as_ref(), &[0xff; 8], place).unwrap();
            let started = start();
            assert!(started.boot > last, "rotten sector {rotten}");
            assert_eq!(started.member, member);
            last = started.boot;
        }
    }

    #[test]
    fn a_stage_survives_the_rot_of_either_sector() {
        for rotten in OFFSETS {
            let directory = tempfile::tempdir().unwrap();
            let disk = wal::RealDisk::open(directory.path()).unwrap();
            let mut file = IdentityFile::create(disk.as_ref(), identity().member).unwrap();
            file.set_stage(stage()).unwrap();
            drop(file);
            let file = disk.open(NAME).unwrap();
            wal::disk::write_all_at(file.as_ref(), &[0xff; 8], rotten + 30).unwrap();
            let opened = IdentityFile::open(disk.as_ref()).unwrap();
            assert_eq!(opened.identity().stage, stage(), "with the sector at {rotten} rotten");
        }
    }

    #[test]
    fn an_identity_with_both_sectors_rotten_is_refused_with_a_remedy() {
        let directory = tempfile::tempdir().unwrap();
        let disk = wal::RealDisk::open(directory.path()).unwrap();
        IdentityFile::create(disk.as_ref(), identity().member).unwrap();
        let file = disk.open(NAME).unwrap();
        wal::disk::write_all_at(file.as_ref(), &[0; 4096 + SECTOR], 0).unwrap();
        let error = IdentityFile::open(disk.as_ref()).unwrap_err();
        assert!(matches!(error, IdentityError::Damaged { .. }), "{error}");
    }
}
