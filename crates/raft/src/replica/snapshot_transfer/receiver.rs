//! The receiving half of a snapshot's way: says what is wanted, gathers what comes into pieces, and
//! has each piece on the disk before it makes room for more. What is on the disk need not be sent
//! again, whatever happens to either side.
//!
//! The attachments of a snapshot follow its own file, and are written one at a time in the same
//! way. The next ones are prefetched into memory, or the link would be idle between any two.

use bytes::Bytes;

use super::SnapshotMessage;
use crate::node::{Member, Payload, SnapshotId};
use crate::storage::Lacking;

/// After so many offers without a byte of a chunk, the chunks in flight count as lost.
const OFFERS_MAX: u32 = 20;

/// After a failure offers are not taken up for so many ticks.
const PAUSE_TICKS: u32 = 200;

/// A transfer without a message for so long releases its memory.
const IDLE_TICKS_MAX: u32 = 6000;

/// So many attachments are requested ahead at most, however small they are.
pub(super) const PREFETCHED_FILES_MAX: usize = 8;

/// What the receiver wants done.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ReceiverAction {
    /// Find out how much is here, and answer with [`Receiver::on_begun`].
    CheckPartial(SnapshotId),
    /// Say this.
    Send(Member, SnapshotId, SnapshotMessage),
    /// Tell that it goes on (or begins) here.
    ReportStart { from: Member, snapshot: SnapshotId, offset: u64 },
    /// Write this, and answer with [`Receiver::on_piece_written`].
    Write { snapshot: SnapshotId, offset: u64, pieces: Vec<Bytes> },
    /// All is here: check it and make a state machine of it. Ends with [`Receiver::end`], or
    /// continues with [`Receiver::on_lacking`].
    Restore(SnapshotId),
    /// An attachment is complete: verify it, and answer with [`Receiver::on_attachment_finished`].
    FinishAttachment(SnapshotId),
}

/// At most one snapshot is received at a time.
#[derive(Debug)]
pub(crate) struct Receiver {
    /// What is worth a write and a sync. While one is under way more may gather.
    piece_bytes: u64,
    /// Memory that chunks may take. What it is short of bounds how fast a snapshot comes: by the
    /// window for each round trip and sync.
    window_bytes: u64,
    transfer: Option<Transfer>,
    pause_ticks: u32,
}

#[derive(Debug)]
struct Transfer {
    from: Member,
    offered: SnapshotId,
    /// The file that is being received: `offered`, or one of its attachments.
    snapshot: SnapshotId,
    /// The size of the files that have arrived before it, and of all that are known to be needed.
    earlier_bytes: u64,
    total_bytes: u64,
    phase: Phase,
    prefetched: Vec<Prefetched>,
    /// Offers since something came.
    offers: u32,
    idle_ticks: u32,
}

/// What has arrived of an attachment before its turn.
#[derive(Debug)]
struct Prefetched {
    file: SnapshotId,
    received: u64,
    gathered: Vec<Bytes>,
}

/// Invariant of fetching: `written <= received <= allowed`, and what lies between the first two is
/// being written or in `gathered`.
#[derive(Debug)]
enum Phase {
    /// What is here already is being looked at.
    Beginning,
    Fetching {
        written: u64,
        received: u64,
        allowed: u64,
        gathered: Vec<Bytes>,
        /// The end of the piece that is being written.
        writing: Option<u64>,
    },
    /// All is on the disk.
    Finishing,
}

impl Receiver {
    pub(crate) fn new(piece_bytes: u64, window_bytes: u64) -> Self {
        let piece_bytes = piece_bytes.max(1);
        let window_bytes = window_bytes.max(piece_bytes);
        Self { piece_bytes, window_bytes, transfer: None, pause_ticks: 0 }
    }

    /// How far it has come, in bytes on the disk or on the way there. The size of the snapshot
    /// includes the attachments that must be fetched, once those are known.
    pub(crate) fn progress(&self) -> Option<(Member, SnapshotId, u64)> {
        let transfer = self.transfer.as_ref()?;
        let received = match transfer.phase {
            Phase::Beginning => 0,
            Phase::Fetching { received, .. } => received,
            Phase::Finishing => transfer.snapshot.bytes,
        };
        let snapshot = SnapshotId { bytes: transfer.total_bytes, ..transfer.offered };
        Some((transfer.from, snapshot, transfer.earlier_bytes.saturating_add(received)))
    }

    pub(crate) fn tick(&mut self) {
        self.pause_ticks = self.pause_ticks.saturating_sub(1);
        if let Some(transfer) = &mut self.transfer {
            transfer.idle_ticks += 1;
        }
        let is_over = |transfer: &mut Transfer| {
            transfer.idle_ticks > IDLE_TICKS_MAX && !matches!(transfer.phase, Phase::Finishing)
        };
        self.transfer.take_if(is_over);
    }

    /// A leader offers a snapshot that is needed. It says so with every heartbeat.
    pub(crate) fn on_offer(&mut self, from: Member, snapshot: SnapshotId) -> Vec<ReceiverAction> {
        if self.pause_ticks > 0 {
            return Vec::new();
        }
        match &mut self.transfer {
            Some(transfer) if transfer.offered == snapshot => {
                let same_sender = std::mem::replace(&mut transfer.from, from) == from;
                transfer.offers += 1;
                transfer.idle_ticks = 0;
                match same_sender && transfer.offers < OFFERS_MAX {
                    true => Vec::new(),
                    false => self.fetch(),
                }
            }
            // What is being finished ends first; it may make this one needless.
            Some(Transfer { phase: Phase::Finishing, .. }) => Vec::new(),
            _ => {
                self.transfer = Some(Transfer {
                    from,
                    offered: snapshot,
                    snapshot,
                    earlier_bytes: 0,
                    total_bytes: snapshot.bytes,
                    phase: Phase::Beginning,
                    prefetched: Vec::new(),
                    offers: 0,
                    idle_ticks: 0,
                });
                vec![ReceiverAction::CheckPartial(snapshot)]
            }
        }
    }

    /// So much of it is on the disk.
    pub(crate) fn on_begun(&mut self, snapshot: SnapshotId, have: u64) -> Vec<ReceiverAction> {
        let is_it =
            |it: &&mut Transfer| it.snapshot == snapshot && matches!(it.phase, Phase::Beginning);
        let Some(transfer) = self.transfer.as_mut().filter(is_it) else { return Vec::new() };
        let (written, received, allowed) = (have, have, have);
        let (gathered, writing) = (Vec::new(), None);
        transfer.phase = Phase::Fetching { written, received, allowed, gathered, writing };
        self.fetch()
    }

    /// The snapshot cannot be restored before these attachments have arrived.
    pub(crate) fn on_lacking(
        &mut self,
        snapshot: SnapshotId,
        lacking: Lacking,
    ) -> Vec<ReceiverAction> {
        let Some(transfer) = self.finishing(snapshot) else { return Vec::new() };
        transfer.earlier_bytes = transfer.earlier_bytes.saturating_add(snapshot.bytes);
        transfer.total_bytes = transfer.earlier_bytes.saturating_add(lacking.bytes);
        let early = transfer.prefetched.extract_if(.., |it| it.file == lacking.next).last();
        let (received, gathered) = early.map(|it| (it.received, it.gathered)).unwrap_or_default();
        let (written, allowed, writing) = (0, received, None);
        transfer.snapshot = lacking.next;
        transfer.phase = Phase::Fetching { written, received, allowed, gathered, writing };
        let mut actions = self.fetch();
        actions.extend(self.prefetch(&lacking.later));
        actions.extend(self.write_if_due());
        actions
    }

    /// Requests the first of these attachments, until they fill another window.
    fn prefetch(&mut self, later: &[SnapshotId]) -> Vec<ReceiverAction> {
        let (window, mut actions, mut bytes) = (self.window_bytes, Vec::new(), 0);
        let Some(Transfer { from, prefetched, .. }) = &mut self.transfer else { return actions };
        let fits = |file: &&SnapshotId| {
            let before = bytes;
            bytes = file.bytes.saturating_add(bytes);
            before < window && file.bytes <= window
        };
        let wanted = Vec::from_iter(later.iter().take(PREFETCHED_FILES_MAX).take_while(fits));
        prefetched.retain(|it| wanted.contains(&&it.file));
        for &file in wanted {
            if prefetched.iter().all(|it| it.file != file) {
                prefetched.push(Prefetched { file, received: 0, gathered: Vec::new() });
                let message = SnapshotMessage::WindowUpdate { until: file.bytes };
                actions.push(ReceiverAction::Send(*from, file, message));
            }
        }
        actions
    }

    /// A part of a chunk has arrived, so the transfer continues, however slowly.
    pub(crate) fn on_receiving(&mut self, from: Member) {
        if let Some(transfer) = self.transfer.as_mut().filter(|it| it.from == from) {
            transfer.offers = 0;
        }
    }

    /// An attachment has its name. The snapshot may lack another one.
    pub(crate) fn on_attachment_finished(&mut self, file: SnapshotId) -> Option<ReceiverAction> {
        let transfer = self.finishing(file)?;
        transfer.snapshot = transfer.offered;
        // `progress` adds the size of the current file.
        transfer.earlier_bytes = transfer.earlier_bytes - transfer.offered.bytes + file.bytes;
        Some(ReceiverAction::Restore(transfer.offered))
    }

    fn finishing(&mut self, file: SnapshotId) -> Option<&mut Transfer> {
        self.transfer
            .as_mut()
            .filter(|it| it.snapshot == file && matches!(it.phase, Phase::Finishing))
    }

    /// The connection over which it came is gone, with whatever was on its way.
    pub(crate) fn on_stream_lost(&mut self, from: Member) -> Vec<ReceiverAction> {
        match &self.transfer {
            Some(transfer) if transfer.from == from => self.fetch(),
            _ => Vec::new(),
        }
    }

    /// Asks for what follows, from the last byte that came.
    fn fetch(&mut self) -> Vec<ReceiverAction> {
        let window = self.window_bytes;
        let Some(transfer) = &mut self.transfer else { return Vec::new() };
        let (from, snapshot) = (transfer.from, transfer.snapshot);
        let Phase::Fetching { written, received, allowed, .. } = &mut transfer.phase else {
            return Vec::new();
        };
        transfer.offers = 0;
        *allowed = (*written + window).min(snapshot.bytes);
        let (offset, until) = (*received, *allowed);
        if offset == snapshot.bytes {
            // What is missing is on its way to the disk.
            return Vec::new();
        }
        let fetch = ReceiverAction::Send(from, snapshot, SnapshotMessage::Fetch { offset, until });
        match snapshot == transfer.offered {
            true => vec![ReceiverAction::ReportStart { from, snapshot, offset }, fetch],
            false => vec![fetch],
        }
    }

    /// A chunk came. Only the one that follows what came before counts.
    pub(crate) fn on_chunk(
        &mut self,
        snapshot: SnapshotId,
        offset: u64,
        content: Payload,
    ) -> Option<ReceiverAction> {
        let transfer = self.transfer.as_mut()?;
        let (received, allowed, gathered) = match &mut transfer.phase {
            Phase::Fetching { received, allowed, gathered, .. }
                if transfer.snapshot == snapshot =>
            {
                (received, *allowed, gathered)
            }
            _ => {
                let early = transfer.prefetched.iter_mut().find(|it| it.file == snapshot)?;
                (&mut early.received, snapshot.bytes, &mut early.gathered)
            }
        };
        let end = offset.checked_add(content.bytes.len() as u64)?;
        if offset != *received || end > allowed || content.bytes.is_empty() {
            return None;
        }
        (transfer.offers, transfer.idle_ticks) = (0, 0);
        *received = end;
        gathered.push(content.bytes);
        self.write_if_due()
    }

    fn write_if_due(&mut self) -> Option<ReceiverAction> {
        let piece_bytes = self.piece_bytes;
        let Transfer { snapshot, phase, .. } = self.transfer.as_mut()?;
        let Phase::Fetching { written, received, gathered, writing, .. } = phase else {
            return None;
        };
        let gathered_bytes = *received - *written;
        let due = gathered_bytes >= piece_bytes || *received == snapshot.bytes;
        if writing.is_some() || gathered.is_empty() || !due {
            return None;
        }
        *writing = Some(*received);
        let (snapshot, offset) = (*snapshot, *written);
        Some(ReceiverAction::Write { snapshot, offset, pieces: std::mem::take(gathered) })
    }

    /// A piece that ends at `end` is on the disk.
    pub(crate) fn on_piece_written(
        &mut self,
        snapshot: SnapshotId,
        end: u64,
    ) -> Vec<ReceiverAction> {
        let window = self.window_bytes;
        let Some(transfer) = self.transfer.as_mut().filter(|it| it.snapshot == snapshot) else {
            return Vec::new();
        };
        let from = transfer.from;
        let Phase::Fetching { written, allowed, writing, .. } = &mut transfer.phase else {
            return Vec::new();
        };
        if *writing != Some(end) {
            return Vec::new();
        }
        (*written, *writing) = (end, None);
        if end == snapshot.bytes {
            transfer.phase = Phase::Finishing;
            return vec![match snapshot == transfer.offered {
                true => ReceiverAction::Restore(snapshot),
                false => ReceiverAction::FinishAttachment(snapshot),
            }];
        }
        *allowed = (end + window).min(snapshot.bytes);
        let message = SnapshotMessage::WindowUpdate { until: *allowed };
        let allow = ReceiverAction::Send(from, snapshot, message);
        std::iter::once(allow).chain(self.write_if_due()).collect()
    }

    /// Ends the transfer unless its snapshot is still of use, or is already being restored.
    pub(crate) fn abandon_unless(&mut self, is_of_use: impl FnOnce(SnapshotId) -> bool) {
        self.transfer
            .take_if(|it| !matches!(it.phase, Phase::Finishing) && !is_of_use(it.snapshot));
    }

    /// The transfer is over, well or not.
    pub(crate) fn end(&mut self, snapshot: SnapshotId) -> Option<Member> {
        let ended = self.transfer.take_if(|transfer| transfer.snapshot == snapshot);
        ended.map(|transfer| transfer.from)
    }

    /// Something failed here. It is tried again after a while.
    pub(crate) fn pause(&mut self) {
        self.pause_ticks = PAUSE_TICKS;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::{Incarnation, Index, NodeId, Position, Term};

    fn payload(text: &'static [u8]) -> Payload {
        Payload::new(Bytes::from_static(text))
    }

    /// The first 4 bytes of 10 are here, and 4 more may come.
    fn receiving() -> (Receiver, SnapshotId) {
        let position = Position { index: Index(8), term: Term(1) };
        let snapshot = SnapshotId { position, bytes: 10, hash: [7; 16] };
        let from = Member { id: NodeId::new("s1").unwrap(), incarnation: Incarnation(1) };
        let mut receiver = Receiver::new(3, 4);
        assert_eq!(receiver.on_offer(from, snapshot), [ReceiverAction::CheckPartial(snapshot)]);
        let actions = receiver.on_begun(snapshot, 4);
        let fetch = SnapshotMessage::Fetch { offset: 4, until: 8 };
        assert!(actions.contains(&ReceiverAction::Send(from, snapshot, fetch)), "{actions:?}");
        (receiver, snapshot)
    }

    #[test]
    fn only_the_part_that_comes_next_of_this_very_snapshot_is_taken() {
        let (mut receiver, snapshot) = receiving();
        let later = Position { index: Index(9), ..snapshot.position };
        let strays = [
            ("of one with another state", SnapshotId { hash: [8; 16], ..snapshot }, 4, "abc"),
            ("of a later one", SnapshotId { position: later, ..snapshot }, 4, "abc"),
            ("of one of another length", SnapshotId { bytes: 11, ..snapshot }, 4, "abc"),
            ("that came before", snapshot, 1, "abc"),
            ("behind a gap", snapshot, 5, "abc"),
            ("for which there is no room", snapshot, 4, "abcde"),
            ("that is empty", snapshot, 4, ""),
            ("beyond all counting", snapshot, u64::MAX, "abc"),
        ];
        for (what, of, offset, text) in strays {
            assert_eq!(receiver.on_chunk(of, offset, payload(text.as_bytes())), None, "{what}");
            assert_eq!(receiver.progress().map(|(.., here)| here), Some(4), "{what}");
        }
        let pieces = vec![Bytes::from_static(b"abc")];
        let write = ReceiverAction::Write { snapshot, offset: 4, pieces };
        assert_eq!(receiver.on_chunk(snapshot, 4, payload(b"abc")), Some(write));
        assert_eq!(receiver.progress().map(|(.., here)| here), Some(7));
    }
}
