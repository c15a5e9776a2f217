//! The receiving side of a snapshot transfer. It requests ranges of the file, batches the chunks
//! into pieces, and advances the window only after a piece is durable. The window therefore bounds
//! the memory use, and a transfer can resume from the synced prefix after either side crashes.
//!
//! The attachments of a snapshot follow the snapshot file, and are written one at a time in the
//! same way. The next attachments are prefetched into memory, so that the link is not idle between
//! files.

use bytes::Bytes;

use super::SnapshotMessage;
use crate::node::{Member, Payload, SnapshotId};
use crate::storage::Lacking;

/// After this many offers without any chunk data, the chunks in flight are considered lost.
const OFFERS_MAX: u32 = 20;

/// Offers are ignored for this many ticks after a failure.
const PAUSE_TICKS: u32 = 200;

/// A transfer is dropped after this many ticks without a message, to release its memory.
const IDLE_TICKS_MAX: u32 = 6000;

/// The maximum number of prefetched attachments, regardless of their size.
pub(super) const PREFETCHED_FILES_MAX: usize = 8;

/// An action that the replica must perform for the receiver.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ReceiverAction {
    /// Determine how much of the file is already on disk, then call [`Receiver::on_begun`].
    CheckPartial(SnapshotId),
    /// Send a message to this member.
    Send(Member, SnapshotId, SnapshotMessage),
    /// Report that the transfer starts or resumes at `offset`.
    ReportStart { from: Member, snapshot: SnapshotId, offset: u64 },
    /// Write and sync these bytes, then call [`Receiver::on_piece_written`].
    Write { snapshot: SnapshotId, offset: u64, pieces: Vec<Bytes> },
    /// Verify the complete file and restore a state machine from it. Then call [`Receiver::end`],
    /// or [`Receiver::on_lacking`] if attachments are missing.
    Restore(SnapshotId),
    /// Verify a complete attachment, then call [`Receiver::on_attachment_finished`].
    FinishAttachment(SnapshotId),
}

/// The state of the incoming transfer. At most one snapshot is received at a time.
#[derive(Debug)]
pub(crate) struct Receiver {
    /// The number of buffered bytes that triggers a write and a sync. More may accumulate while a
    /// write is in flight.
    piece_bytes: u64,
    /// The maximum number of bytes of the current file that are requested but not yet durable. It
    /// limits the throughput to one window per round trip and sync.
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
    /// The size of the files received before the current one. `total_bytes` is the size of all
    /// files that are known to be needed.
    earlier_bytes: u64,
    total_bytes: u64,
    phase: Phase,
    prefetched: Vec<Prefetched>,
    /// The number of offers since the last fetch or the last chunk data.
    offers: u32,
    idle_ticks: u32,
}

/// The buffered chunks of an attachment that is not yet the current file.
#[derive(Debug)]
struct Prefetched {
    file: SnapshotId,
    received: u64,
    gathered: Vec<Bytes>,
}

/// Invariant of `Fetching`: `written <= received <= allowed`. The bytes between `written` and
/// `received` are either being written or buffered in `gathered`.
#[derive(Debug)]
enum Phase {
    /// A job is checking for a partial file from an earlier attempt.
    Beginning,
    Fetching {
        written: u64,
        received: u64,
        allowed: u64,
        gathered: Vec<Bytes>,
        /// The end of the piece that is being written.
        writing: Option<u64>,
    },
    /// The whole file is on disk, and a job is verifying or restoring it.
    Finishing,
}

impl Receiver {
    pub(crate) fn new(piece_bytes: u64, window_bytes: u64) -> Self {
        let piece_bytes = piece_bytes.max(1);
        let window_bytes = window_bytes.max(piece_bytes);
        Self { piece_bytes, window_bytes, transfer: None, pause_ticks: 0 }
    }

    /// Returns the sender, the snapshot and the number of bytes received, whether durable or not.
    /// The size of the snapshot includes the attachments that must be fetched, once those are
    /// known.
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
        let is_expired = |transfer: &mut Transfer| {
            transfer.idle_ticks > IDLE_TICKS_MAX && !matches!(transfer.phase, Phase::Finishing)
        };
        self.transfer.take_if(is_expired);
    }

    /// Handles the offer of a snapshot that this server needs. The leader repeats the offer with
    /// every heartbeat, so offers also serve as the retry timer.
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
            // The current snapshot is finished first, and may make this one unnecessary.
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

    /// Starts fetching after the first `have` bytes, which are already on disk.
    pub(crate) fn on_begun(&mut self, snapshot: SnapshotId, have: u64) -> Vec<ReceiverAction> {
        let is_match =
            |it: &&mut Transfer| it.snapshot == snapshot && matches!(it.phase, Phase::Beginning);
        let Some(transfer) = self.transfer.as_mut().filter(is_match) else { return Vec::new() };
        let (written, received, allowed) = (have, have, have);
        let (gathered, writing) = (Vec::new(), None);
        transfer.phase = Phase::Fetching { written, received, allowed, gathered, writing };
        self.fetch()
    }

    /// Starts fetching the attachments that are needed before the snapshot can be restored.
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

    /// Records that a part of a chunk has arrived, so that a slow link is not mistaken for a loss.
    pub(crate) fn on_receiving(&mut self, from: Member) {
        if let Some(transfer) = self.transfer.as_mut().filter(|it| it.from == from) {
            transfer.offers = 0;
        }
    }

    /// Handles an attachment that was verified and renamed. The restore is then retried, and may
    /// find that another attachment is missing.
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

    /// Handles the loss of the connection to `from` by requesting the chunks in flight again.
    pub(crate) fn on_stream_lost(&mut self, from: Member) -> Vec<ReceiverAction> {
        match &self.transfer {
            Some(transfer) if transfer.from == from => self.fetch(),
            _ => Vec::new(),
        }
    }

    /// Requests the rest of the current file, from the first byte that was not received.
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
            // All bytes have been received, and only their write is outstanding.
            return Vec::new();
        }
        let fetch = ReceiverAction::Send(from, snapshot, SnapshotMessage::Fetch { offset, until });
        match snapshot == transfer.offered {
            true => vec![ReceiverAction::ReportStart { from, snapshot, offset }, fetch],
            false => vec![fetch],
        }
    }

    /// Buffers a chunk if it starts at the next expected offset and fits in the window. Any other
    /// chunk is ignored.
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

    /// Advances the window, or finishes the file, after the piece that ends at `end` is durable.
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

    /// Drops the transfer unless its snapshot is still useful or is already being restored.
    pub(crate) fn abandon_unless(&mut self, is_of_use: impl FnOnce(SnapshotId) -> bool) {
        self.transfer
            .take_if(|it| !matches!(it.phase, Phase::Finishing) && !is_of_use(it.snapshot));
    }

    /// Ends the transfer of `snapshot` after success or failure, and returns its sender.
    pub(crate) fn end(&mut self, snapshot: SnapshotId) -> Option<Member> {
        let ended = self.transfer.take_if(|transfer| transfer.snapshot == snapshot);
        ended.map(|transfer| transfer.from)
    }

    /// Ignores offers for [`PAUSE_TICKS`] after a failure. The next offer then starts a retry.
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

    /// Returns a receiver that has the first 4 of 10 bytes, and a window of 4 more.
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
