//! Records the latest epoch of each peer's data directory, to detect a peer that was rolled back,
//! even after all servers have restarted.
//!
//! A server whose directory was replaced with an older copy has forgotten votes and entries, so its
//! votes and acknowledgements must not count. It is detected by any of these:
//!
//! - Its boot number is lower than the recorded one.
//! - Its boot number is the same, but its nonce differs.
//! - It has restarted with a term below one that it had before. This includes term 0, in a copy
//!   from before the server became a member.
//!
//! A peer's new boot number and nonce are made durable here before any message of that start is
//! processed. This costs one write and one sync for each start of a peer, and one more when the
//! peer becomes a member. Later terms of the same start are tracked only in memory. The file is
//! preallocated:
//!
//! ```text
//! two slots of 8192 bytes, written alternately, little endian:
//!   0  magic "KVCTLBTS"   8  version u16   10  count u16   12  length u32 of what follows byte 24
//!  16  sequence u64
//!  24  count times: incarnation u64, boot u64, nonce u64, term u64, length of the name u8, name
//!                                                                        at the end, crc32 of all
//! ```
//!
//! The slot with the higher sequence number is current. A torn write or corruption of one slot
//! loses at most the latest update. If both are corrupt, the server reports that and starts anyway:
//! the loss weakens rollback detection, but does not affect this server's own votes or entries.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use wal::{Disk, File};

use super::atomic_file::replace_file;
use super::identity::BootId;
use crate::node::{Boot, COUNTER_MAX, Incarnation, Member, NodeId, Term};

/// The file's name.
pub(super) const NAME: &str = "boots";
const MAGIC: &[u8; 8] = b"KVCTLBTS";
const VERSION: u16 = 3;
const HEADER_BYTES: usize = 24;
const SLOT_BYTES: usize = 8192;
const SLOTS: [u64; 2] = [0, SLOT_BYTES as u64];

/// The number of records that fit into a slot if all IDs have the maximum length.
const MEMBERS_MAX: usize = (SLOT_BYTES - HEADER_BYTES - 4) / (33 + NodeId::BYTES_MAX);

/// The size of `met` at which unknown peers are evicted from it.
const MET_MAX: usize = 128;

/// Detects that a peer's data directory was rolled back to an older copy. It compares the peer's
/// epoch with the durable record and with the epochs that this process has observed.
#[derive(Debug, Default)]
pub struct PeerEpochs {
    /// The epochs that are recorded in the file.
    seen: BTreeMap<Member, DirEpoch>,
    /// The epochs that this process has observed, whose terms may be newer than those in `seen`.
    met: BTreeMap<Member, Met>,
    /// `None` if the file could not be opened or created. Epochs are then kept only in memory.
    file: Option<EpochsFile>,
    file_problem: Option<String>,
}

/// What this process has observed of a peer.
#[derive(Clone, Copy, Debug)]
struct Met {
    /// The peer's latest start, and the highest term in its messages.
    epoch: DirEpoch,
    /// The start that was detected as a rollback, if any.
    rolled_back: Option<BootId>,
}

#[derive(Debug)]
struct EpochsFile {
    file: Box<dyn File>,
    sequence: u64,
}

/// The result of comparing a peer's epoch with its latest known epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EpochCheck {
    /// The epoch is the latest known. After [`PeerEpochs::record`], its start is recorded durably.
    Current,
    /// Like `Current`, but this process has observed an earlier start of the peer. Entries that the
    /// peer acknowledged before its restart may be lost.
    Restarted,
    /// The epoch is older than the latest known, or has the same boot number and another nonce. The
    /// directory was replaced with an older copy.
    RolledBack {
        /// The latest known epoch.
        seen: DirEpoch,
    },
    /// The boot number or the term is too high to be real. The epoch is not recorded.
    Implausible {
        /// The latest known epoch.
        seen: DirEpoch,
    },
}

/// The largest plausible increase of a boot number: ten restarts per second for almost five days.
const UNSEEN_STARTS_MAX: u64 = 1 << 22;

/// The epoch of a data directory: its latest start and its latest durable term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DirEpoch {
    /// The latest start.
    pub boot_id: BootId,
    /// The latest durable term at the time of the observation. It is zero until the server is a
    /// member of a cluster.
    pub term: Term,
}

impl DirEpoch {
    /// Whether this epoch shows that the directory was rolled back since the epoch `before`.
    #[must_use]
    pub fn is_rolled_back_from(self, before: DirEpoch) -> bool {
        // Messages of one start can arrive out of order, so only other starts must keep the term.
        let lacks_term = self.boot_id != before.boot_id && self.term < before.term;
        self.boot_id.is_rolled_back_from(before.boot_id) || lacks_term
    }
}

impl PeerEpochs {
    /// Reads the file, or creates it. An error does not prevent the server from starting, and is
    /// reported by [`file_problem`](Self::file_problem).
    pub(super) fn open(disk: &dyn Disk) -> Self {
        let path = disk.path(NAME);
        match find(disk) {
            Ok(Some(EpochsOnDisk { file, slots })) => {
                let rotten = slots.iter().filter(|slot| slot.is_none()).count();
                let newest = slots.into_iter().flatten().max_by_key(|(sequence, _)| *sequence);
                let file_problem = match (&newest, rotten) {
                    (None, _) => Some(format!(
                        "{path} is damaged: the recorded boots of other servers are lost, so a \
                         rollback of their data directories may go undetected"
                    )),
                    (Some(_), 1) => Some(format!(
                        "one half of {path} is damaged: the most recently recorded boot of \
                         another server may be lost"
                    )),
                    _ => None,
                };
                let (sequence, seen) = newest.unwrap_or_default();
                Self {
                    seen,
                    file: Some(EpochsFile { file, sequence }),
                    file_problem,
                    ..Self::default()
                }
            }
            Ok(None) => match create(disk) {
                Ok(file) => {
                    Self { file: Some(EpochsFile { file, sequence: 2 }), ..Self::default() }
                }
                Err(error) => Self::in_memory(&path, &error),
            },
            Err(error) => Self::in_memory(&path, &error),
        }
    }

    fn in_memory(path: &str, error: &io::Error) -> Self {
        let file_problem = format!(
            "{path}: {error}; the boots of other servers are recorded only in memory until this \
             server stops"
        );
        Self { file_problem: Some(file_problem), ..Self::default() }
    }

    /// A description of the damage or the error that was found when the file was opened.
    #[must_use]
    pub fn file_problem(&self) -> Option<&str> {
        self.file_problem.as_deref()
    }

    /// Whether this server has ever been connected to another one.
    #[doc(hidden)]
    #[must_use]
    pub fn has_peers(&self) -> bool {
        !self.seen.is_empty()
    }

    /// The IDs of the recorded peers, for a directory that must not be modified.
    pub(super) fn peers_in(disk: &dyn Disk) -> BTreeSet<NodeId> {
        let Ok(file) = disk.open(NAME) else { return BTreeSet::new() };
        let slots = read_slots(file.as_ref()).into_iter().flatten();
        slots.flat_map(|(_, seen)| seen.into_keys()).map(|member| member.id).collect()
    }

    /// The epoch that was last recorded durably for a peer.
    #[must_use]
    pub fn recorded(&self, member: Member) -> Option<DirEpoch> {
        self.seen.get(&member).copied()
    }

    /// Checks whether `now` shows that a peer was rolled back. Does not record the epoch.
    ///
    /// A copy of a running server's directory has the current boot number, so the term is compared
    /// too. A server makes a term durable before it sends any message in that term, so its
    /// directory must have every term that this process has seen from it.
    pub fn check(&mut self, member: Member, now: DirEpoch) -> EpochCheck {
        if let Some(Met { epoch: seen, rolled_back }) = self.met.get_mut(&member) {
            // A rolled-back start stays rejected even if its term has caught up since, because it
            // has still forgotten its vote.
            if now.is_rolled_back_from(*seen) || *rolled_back == Some(now.boot_id) {
                *rolled_back = Some(now.boot_id);
                return EpochCheck::RolledBack { seen: *seen };
            }
        }
        match self.seen.get(&member) {
            Some(seen) if now.is_rolled_back_from(*seen) => EpochCheck::RolledBack { seen: *seen },
            _ => EpochCheck::Current,
        }
    }

    /// Checks a peer's epoch and records it, durably if the start is new. Only a limited number of
    /// the peers for which `is_known` returns false are remembered.
    ///
    /// # Errors
    /// The disk failed. No message from this start of the peer may be processed.
    pub fn record(
        &mut self,
        member: Member,
        now: DirEpoch,
        is_known: impl Fn(Member) -> bool,
    ) -> io::Result<EpochCheck> {
        let rolled_back = self.check(member, now);
        if rolled_back != EpochCheck::Current {
            return Ok(rolled_back);
        }
        let persisted = self.persist(member, now, &is_known)?;
        if persisted != EpochCheck::Current {
            return Ok(persisted);
        }
        let before = self.met.get(&member).copied();
        if before.is_none() && self.met.len() >= MET_MAX {
            self.met.retain(|met, _| is_known(*met));
            // Before this server has a log, any number of incarnations of a peer count as known.
            if self.met.len() >= MET_MAX {
                self.met.clear();
            }
        }
        let Some(Met { epoch: before, rolled_back }) = before else {
            self.met.insert(member, Met { epoch: now, rolled_back: None });
            return Ok(EpochCheck::Current);
        };
        let epoch = DirEpoch { term: before.term.max(now.term), ..now };
        self.met.insert(member, Met { epoch, rolled_back });
        Ok(match before.boot_id.boot == now.boot_id.boot {
            true => EpochCheck::Current,
            false => EpochCheck::Restarted,
        })
    }

    /// Records in memory that a peer has sent a message in `term`. Returns the peer's updated
    /// epoch, or `None` if this process has not observed the peer.
    pub fn record_term(&mut self, member: Member, term: Term) -> Option<DirEpoch> {
        let met = self.met.get_mut(&member)?;
        met.epoch.term = met.epoch.term.max(term);
        Some(met.epoch)
    }

    /// Whether this process has observed no later start of a peer than `boot_id`. Messages of an
    /// earlier start can still arrive after those of a later one.
    #[must_use]
    pub fn is_latest(&self, member: Member, boot_id: BootId) -> bool {
        let met = self.met.get(&member);
        met.is_none_or(|met| !boot_id.is_rolled_back_from(met.epoch.boot_id))
    }

    /// Compares a peer's epoch with the durable record, and updates the record if the start is new
    /// or the peer has become a member. If the file is full, a known peer replaces an unknown one.
    ///
    /// # Errors
    /// The disk failed. No message from this start of the peer may be processed.
    fn persist(
        &mut self,
        member: Member,
        now: DirEpoch,
        is_known: &impl Fn(Member) -> bool,
    ) -> io::Result<EpochCheck> {
        match self.seen.get(&member) {
            Some(seen) if now.is_rolled_back_from(*seen) => {
                return Ok(EpochCheck::RolledBack { seen: *seen });
            }
            Some(seen) if now.boot_id.boot.0 - seen.boot_id.boot.0 > UNSEEN_STARTS_MAX => {
                return Ok(EpochCheck::Implausible { seen: *seen });
            }
            // No election reaches such a term. If it were recorded, every later start of the peer
            // would look rolled back.
            seen if now.term.0 > COUNTER_MAX => {
                return Ok(EpochCheck::Implausible { seen: seen.copied().unwrap_or(now) });
            }
            // Within one start, only the first nonzero term is written, to avoid a sync per term.
            Some(seen)
                if seen.boot_id == now.boot_id && (seen.term == now.term || seen.term.0 > 0) =>
            {
                return Ok(EpochCheck::Current);
            }
            _ => {}
        }
        let is_full = !self.seen.contains_key(&member) && self.seen.len() >= MEMBERS_MAX;
        let replaced = match is_full && is_known(member) {
            true => self.seen.keys().copied().find(|other| !is_known(*other)),
            false => None,
        };
        if is_full && replaced.is_none() {
            // The file is full. An unknown peer counts toward no quorum, so it needs no record.
            return Ok(EpochCheck::Current);
        }
        let mut seen = self.seen.clone();
        seen.retain(|other, _| Some(*other) != replaced);
        seen.insert(member, now);
        if let Some(file) = &mut self.file {
            file.write(&seen)?;
        }
        self.seen = seen;
        Ok(EpochCheck::Current)
    }
}

/// The sequence number and the epochs in a slot; `None` if the slot is corrupt.
type Slot = Option<(u64, BTreeMap<Member, DirEpoch>)>;

struct EpochsOnDisk {
    file: Box<dyn File>,
    slots: [Slot; 2],
}

/// Opens the file and reads its slots. Returns `None` if the file does not exist.
fn find(disk: &dyn Disk) -> io::Result<Option<EpochsOnDisk>> {
    if !disk.list()?.iter().any(|name| name == NAME) {
        return Ok(None);
    }
    let file = disk.open(NAME)?;
    // The page cache may have data that never reached the disk, so sync and bypass it.
    file.sync_all()?;
    file.drop_cache()?;
    if file.len()? < 2 * SLOT_BYTES as u64 {
        file.set_len(2 * SLOT_BYTES as u64)?;
    }
    let slots = read_slots(file.as_ref());
    Ok(Some(EpochsOnDisk { file, slots }))
}

fn read_slots(file: &dyn File) -> [Option<(u64, BTreeMap<Member, DirEpoch>)>; 2] {
    SLOTS.map(|place| {
        let mut slot = vec![0; SLOT_BYTES];
        wal::disk::read_exact_at(file, &mut slot, place).ok()?;
        decode(&slot)
    })
}

/// Durably creates the file at its full size, so that later writes need no free space.
fn create(disk: &dyn Disk) -> io::Result<Box<dyn File>> {
    replace_file(disk, NAME, |file| {
        let mut slots = SLOTS.into_iter().zip(1..);
        slots.try_for_each(|(place, sequence)| {
            wal::disk::write_all_at(file, &encode(sequence, &BTreeMap::new()), place)
        })
    })
}

impl EpochsFile {
    /// Overwrites the older slot and syncs it.
    fn write(&mut self, seen: &BTreeMap<Member, DirEpoch>) -> io::Result<()> {
        let sequence = self.sequence + 1;
        let [odd, even] = SLOTS;
        let place = if sequence % 2 == 1 { odd } else { even };
        wal::disk::write_all_at(self.file.as_ref(), &encode(sequence, seen), place)?;
        wal::disk::uninterrupted(|| self.file.sync_data())?;
        self.sequence = sequence;
        Ok(())
    }
}

fn encode(sequence: u64, seen: &BTreeMap<Member, DirEpoch>) -> Vec<u8> {
    let mut members = Vec::new();
    for (member, DirEpoch { boot_id, term }) in seen {
        members.extend_from_slice(&member.incarnation.0.to_le_bytes());
        members.extend_from_slice(&boot_id.boot.0.to_le_bytes());
        members.extend_from_slice(&boot_id.nonce.to_le_bytes());
        members.extend_from_slice(&term.0.to_le_bytes());
        let name = member.id.as_str();
        members.push(u8::try_from(name.len()).unwrap_or(0));
        members.extend_from_slice(name.as_bytes());
    }
    let mut slot = MAGIC.to_vec();
    slot.extend_from_slice(&VERSION.to_le_bytes());
    slot.extend_from_slice(&u16::try_from(seen.len()).unwrap_or(0).to_le_bytes());
    slot.extend_from_slice(&u32::try_from(members.len()).unwrap_or(0).to_le_bytes());
    slot.extend_from_slice(&sequence.to_le_bytes());
    slot.extend_from_slice(&members);
    slot.resize(SLOT_BYTES - 4, 0);
    let checksum = crc32fast::hash(&slot);
    slot.extend_from_slice(&checksum.to_le_bytes());
    slot
}

fn decode(slot: &[u8]) -> Slot {
    let (body, checksum) = slot.split_last_chunk::<4>()?;
    let (header, rest) = body.split_at_checked(HEADER_BYTES)?;
    let version = u16::from_le_bytes(header.get(8..10)?.try_into().ok()?);
    let is_whole = crc32fast::hash(body) == u32::from_le_bytes(*checksum)
        && header.starts_with(MAGIC)
        && version == VERSION;
    if !is_whole {
        return None;
    }
    let count = u16::from_le_bytes(header.get(10..12)?.try_into().ok()?);
    let length = u32::from_le_bytes(header.get(12..16)?.try_into().ok()?);
    let sequence = u64::from_le_bytes(header.get(16..24)?.try_into().ok()?);
    let mut members = rest.get(..usize::try_from(length).ok()?)?;
    let mut seen = BTreeMap::new();
    for _ in 0..count {
        let (incarnation, rest) = members.split_first_chunk()?;
        let (boot, rest) = rest.split_first_chunk()?;
        let (nonce, rest) = rest.split_first_chunk()?;
        let (term, rest) = rest.split_first_chunk()?;
        let (name_length, rest) = rest.split_first()?;
        let (name, rest) = rest.split_at_checked(usize::from(*name_length))?;
        members = rest;
        let id = NodeId::new(std::str::from_utf8(name).ok()?).ok()?;
        let incarnation = Incarnation(u64::from_le_bytes(*incarnation));
        let (boot, nonce) = (Boot(u64::from_le_bytes(*boot)), u64::from_le_bytes(*nonce));
        let term = Term(u64::from_le_bytes(*term));
        let boot_id = BootId { boot, nonce };
        seen.insert(Member { id, incarnation }, DirEpoch { boot_id, term });
    }
    members.is_empty().then_some((sequence, seen))
}

#[cfg(test)]
mod tests;
