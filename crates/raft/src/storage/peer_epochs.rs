//! The latest epoch of every other server's directory, so that a directory that was rolled back is
//! refused, also after all servers were stopped.
//!
//! A server whose directory was replaced by an older copy has forgotten votes and entries, and its
//! boot number tells, or, if that has grown to the same again, the nonce that was drawn for it.
//! A server that has seen another epoch must not count its votes, so both are durable here before
//! anything that the other server sends under them is acted upon. With them stands the term that
//! the directory knew then, so that one is known that has forgotten even that its server was a
//! member. That costs one write and one sync for each start of another server, and one when it
//! becomes a member, in a file that was allocated beforehand:
//!
//! ```text
//! two slots of 8192 bytes, written in turn, little endian:
//!   0  magic "KVCTLBTS"   8  version u16   10  count u16   12  length u32 of what follows byte 24
//!  16  sequence u64
//!  24  count times: incarnation u64, boot u64, nonce u64, term u64, length of the name u8, name
//!                                                                        at the end, crc32 of all
//! ```
//!
//! The slot with the higher sequence counts. If one is rotten the other one tells what was known
//! before the latest write; if both are, this server has forgotten, says so, and goes on: it
//! promised nothing by what it has seen.

use std::collections::BTreeMap;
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

/// So many fit, with the longest of names.
const MEMBERS_MAX: usize = (SLOT_BYTES - HEADER_BYTES - 4) / (33 + NodeId::BYTES_MAX);

/// With so many peers met, those that nobody knows are forgotten.
const MET_MAX: usize = 128;

/// Decides whether the directory of another server was rolled back to an older copy: by what is
/// durable here of every peer, and by what this process has met itself.
#[derive(Debug, Default)]
pub struct PeerEpochs {
    /// What is durable here.
    seen: BTreeMap<Member, DirEpoch>,
    /// What this process has met.
    met: BTreeMap<Member, Met>,
    /// `None` where there was no room for it; then what was seen is remembered only in memory.
    file: Option<EpochsFile>,
    file_problem: Option<String>,
}

/// A peer that this process has met.
#[derive(Clone, Copy, Debug)]
struct Met {
    /// Its latest start, and the latest term in which it spoke.
    epoch: DirEpoch,
    /// The start that was found to be one of an older copy.
    rolled_back: Option<BootId>,
}

#[derive(Debug)]
struct EpochsFile {
    file: Box<dyn File>,
    sequence: u64,
}

/// How an epoch compares with the latest that was seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EpochCheck {
    /// It is the latest that was ever seen, and that is durable.
    Current,
    /// The same, and this process had met an earlier start: entries that the peer had acknowledged
    /// in that one may be lost.
    Restarted,
    /// A later one was seen, or another that counted the same: the directory was replaced by an
    /// older one.
    RolledBack {
        /// The latest that was seen.
        seen: DirEpoch,
    },
    /// So many starts do not lie between this one and the latest that was seen: the numbers are
    /// made up. It is not recorded.
    Implausible {
        /// The latest that was seen.
        seen: DirEpoch,
    },
}

/// No server is started so often without being seen: for days on end every tenth of a second.
const UNSEEN_STARTS_MAX: u64 = 1 << 22;

/// How far a server's data directory has come: its latest start, and the latest durable term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DirEpoch {
    /// Its start.
    pub boot_id: BootId,
    /// The latest term that was durable in it when that was noted. Zero before its server is a
    /// member of a cluster.
    pub term: Term,
}

impl DirEpoch {
    /// Whether this directory was rolled back to before `before`.
    #[must_use]
    pub fn is_rolled_back_from(self, before: DirEpoch) -> bool {
        // What one start said earlier may be heard later.
        let lacks_term = self.boot_id != before.boot_id && self.term < before.term;
        self.boot_id.is_rolled_back_from(before.boot_id) || lacks_term
    }
}

impl PeerEpochs {
    /// Reads what was noted, or makes the file. Nothing that can go wrong keeps a server from
    /// starting; [`file_problem`](Self::file_problem) tells.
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

    /// What was wrong with the file, in words.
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

    /// The same for a directory that must not be changed.
    pub(super) fn has_peers_in(disk: &dyn Disk) -> bool {
        let Ok(file) = disk.open(NAME) else { return false };
        let mut slots = read_slots(file.as_ref()).into_iter().flatten();
        slots.any(|(_, seen)| !seen.is_empty())
    }

    /// How far the directory of a peer had come when that was last made durable here.
    #[must_use]
    pub fn recorded(&self, member: Member) -> Option<DirEpoch> {
        self.seen.get(&member).copied()
    }

    /// Whether a peer's directory was seen further than it is now.
    ///
    /// A copy that was made while its server ran may have counted no start less. But no term leaves
    /// a server before it is durable, so a term in which it spoke must be in its directory.
    pub fn check(&mut self, member: Member, now: DirEpoch) -> EpochCheck {
        if let Some(Met { epoch: seen, rolled_back }) = self.met.get_mut(&member) {
            // The term of a start that was found out may have grown since, and changes nothing.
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

    /// Records how far the directory of a peer has come that this process has met, durably if it is
    /// a later start than any before. Of peers that `is_known` does not know, only some are
    /// remembered.
    ///
    /// # Errors
    /// The disk failed; nothing that the peer says in this start may be acted upon.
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
            // Before there is a log, any number of incarnations of a server may be known.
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

    /// Remembers that a peer has spoken in a term. Returns how far its directory must have come by
    /// then, if this process has met it.
    pub fn record_term(&mut self, member: Member, term: Term) -> Option<DirEpoch> {
        let met = self.met.get_mut(&member)?;
        met.epoch.term = met.epoch.term.max(term);
        Some(met.epoch)
    }

    /// Whether this process has met no later start of a peer. What an earlier one said may still
    /// come out of a socket afterwards.
    #[must_use]
    pub fn is_latest(&self, member: Member, boot_id: BootId) -> bool {
        let met = self.met.get(&member);
        met.is_none_or(|met| !boot_id.is_rolled_back_from(met.epoch.boot_id))
    }

    /// Compares the start of another server with what was seen, and notes it durably if it is
    /// later. Of servers that `is_known` does not know, only some are remembered.
    ///
    /// # Errors
    /// The disk failed; nothing that this start says may be acted upon.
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
            // No election reaches such a term, and once noted it would turn every honest start
            // away.
            seen if now.term.0 > COUNTER_MAX => {
                return Ok(EpochCheck::Implausible { seen: seen.copied().unwrap_or(now) });
            }
            // Later terms of the same start are not worth a write each.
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
            // There is no place for it, and no majority counts it.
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

/// What a slot holds, if it is whole.
type Slot = Option<(u64, BTreeMap<Member, DirEpoch>)>;

struct EpochsOnDisk {
    file: Box<dyn File>,
    slots: [Slot; 2],
}

/// The file and what its slots hold; `None` if there is no file.
fn find(disk: &dyn Disk) -> io::Result<Option<EpochsOnDisk>> {
    if !disk.list()?.iter().any(|name| name == NAME) {
        return Ok(None);
    }
    let file = disk.open(NAME)?;
    // What the cache holds may never have reached the disk.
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

/// Makes the file, durable with its name, so that no later write of it needs space.
fn create(disk: &dyn Disk) -> io::Result<Box<dyn File>> {
    replace_file(disk, NAME, |file| {
        let mut slots = SLOTS.into_iter().zip(1..);
        slots.try_for_each(|(place, sequence)| {
            wal::disk::write_all_at(file, &encode(sequence, &BTreeMap::new()), place)
        })
    })
}

impl EpochsFile {
    /// Writes over the older slot.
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
