//! The sending side of a snapshot transfer. It reads the requested ranges chunk by chunk, and
//! limits the send rate so that the transfer leaves disk and network bandwidth for client writes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::pace::{LogState, Pace, SendRate};
use super::receiver::PREFETCHED_FILES_MAX;
use super::{SnapshotEnvelope, SnapshotMessage};
use crate::node::{Member, Payload, SnapshotId};
use crate::replica::Carried;

/// A transfer is dropped after this many heartbeats without activity. The receiver can resume it
/// with another fetch.
const SILENT_HEARTBEATS_MAX: u32 = 100;

/// The state of all outgoing transfers.
///
/// Invariant: at most one read is in flight for each receiver, and at most one chunk of each file
/// is buffered for sending.
#[derive(Debug)]
pub(crate) struct Sender {
    rate: SendRate,
    pace: Pace,
    /// The receiver of the latest chunk. Receivers are served in round-robin order.
    last_served: Option<Member>,
    sendings: BTreeMap<Member, Sending>,
    /// The receivers with a read in flight. This is separate from `sendings`, so that reads do not
    /// accumulate when a receiver requests another offset or its transfer is dropped and resumed.
    reading: BTreeSet<Member>,
}

#[derive(Debug, Default)]
struct Sending {
    /// The files that the receiver has requested, in the order in which they are sent.
    files: VecDeque<File>,
    silent_ticks: u32,
}

#[derive(Debug)]
struct File {
    id: SnapshotId,
    /// The offset of the first unsent byte.
    next: u64,
    /// The end of the receiver's window.
    until: u64,
    /// The chunk at `next`, if it has been read but not yet sent.
    ready: Option<Payload>,
    /// Whether the file is being sent ahead of its fetch. Chunks may be in flight when that fetch
    /// arrives, so an offset below `next` does not indicate a loss.
    is_prefetched: bool,
}

impl Sending {
    fn file(&mut self, id: SnapshotId) -> Option<&mut File> {
        self.files.iter_mut().find(|file| file.id == id)
    }

    fn first_unsent(&mut self) -> Option<&mut File> {
        self.files.iter_mut().find(|file| file.next < file.id.bytes)
    }
}

/// A range of a file that a job must read from disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ChunkToRead {
    pub(crate) to: Member,
    pub(crate) snapshot: SnapshotId,
    pub(crate) offset: u64,
    pub(crate) bytes: u64,
}

/// The progress of an outgoing snapshot transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SendingStatus {
    /// The receiver.
    pub to: Member,
    /// The snapshot.
    pub snapshot: SnapshotId,
    /// The number of bytes sent, including any that the receiver already had.
    pub sent_bytes: u64,
}

impl Sender {
    pub(crate) fn new(rate: SendRate) -> Self {
        Self {
            rate,
            pace: Pace::new(rate),
            last_served: None,
            sendings: BTreeMap::new(),
            reading: BTreeSet::new(),
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.sendings.is_empty()
    }

    pub(crate) fn tick(&mut self, log: LogState) {
        match self.is_idle() {
            true => self.pace.tick_idle(log),
            false => self.pace.tick(log),
        }
        let silent_max = SILENT_HEARTBEATS_MAX.saturating_mul(self.rate.ticks_per_heartbeat);
        self.sendings.retain(|_, sending| {
            sending.silent_ticks += 1;
            sending.silent_ticks < silent_max
        });
    }

    /// Handles a fetch for a file that is offered to `from`. Returns whether the transfer starts or
    /// restarts at `offset`; otherwise the fetch only updates the window.
    pub(crate) fn on_fetch(
        &mut self,
        from: Member,
        snapshot: SnapshotId,
        offset: u64,
        until: u64,
    ) -> bool {
        let next = offset.min(snapshot.bytes);
        let sending = self.sendings.entry(from).or_default();
        sending.silent_ticks = 0;
        sending.files.retain(|file| file.id == snapshot || file.is_prefetched);
        if let Some(file) = sending.file(snapshot)
            && (file.next == next || file.is_prefetched && file.next > next)
        {
            (file.until, file.is_prefetched) = (until, false);
            return false;
        }
        sending.files.retain(|file| file.id != snapshot);
        let file = File { id: snapshot, next, until, ready: None, is_prefetched: false };
        sending.files.push_front(file);
        true
    }

    /// Drops the transfer to `to`. Nothing more is sent to it until its next fetch.
    pub(crate) fn forget(&mut self, to: Member) {
        self.sendings.remove(&to);
    }

    pub(crate) fn on_window_update(&mut self, from: Member, snapshot: SnapshotId, until: u64) {
        let Some(sending) = self.sendings.get_mut(&from) else { return };
        sending.silent_ticks = 0;
        if let Some(file) = sending.file(snapshot) {
            file.until = file.until.max(until);
            return;
        }
        // A prefetch requests a whole file, so this is a late update for a file that has already
        // arrived. If it were queued, it would never complete and would block the files after it.
        if until < snapshot.bytes {
            return;
        }
        if sending.files.len() > 2 * PREFETCHED_FILES_MAX {
            // The file that the receiver has fetched must stay.
            let oldest = sending.files.iter().position(|file| file.is_prefetched);
            sending.files.remove(oldest.unwrap_or(0));
        }
        let file = File { id: snapshot, next: 0, until, ready: None, is_prefetched: true };
        sending.files.push_back(file);
    }

    /// Drops the transfers of files for which `is_offered` returns false.
    pub(crate) fn retain(&mut self, is_offered: impl Fn(Member, SnapshotId) -> bool) {
        self.sendings.retain(|to, sending| {
            sending.files.retain(|file| is_offered(*to, file.id));
            !sending.files.is_empty()
        });
    }

    /// Returns the next chunk to read, and marks its read as in flight.
    pub(crate) fn take_read(&mut self) -> Option<ChunkToRead> {
        let chunk_bytes_max = self.rate.chunk_bytes_max.min(self.rate.bytes_per_heartbeat).max(1);
        let Self { sendings, reading, .. } = self;
        sendings.iter_mut().find_map(|(to, sending)| {
            let file = sending.first_unsent()?;
            let end = file.until.min(file.id.bytes);
            let bytes = end.saturating_sub(file.next).min(chunk_bytes_max);
            if bytes == 0 || file.ready.is_some() || !reading.insert(*to) {
                return None;
            }
            Some(ChunkToRead { to: *to, snapshot: file.id, offset: file.next, bytes })
        })
    }

    /// Handles the result of a read. A failed read drops the transfer until `to` fetches again.
    pub(crate) fn on_read(
        &mut self,
        to: Member,
        snapshot: SnapshotId,
        offset: u64,
        bytes: Option<Vec<u8>>,
    ) {
        self.reading.remove(&to);
        let file = self.sendings.get_mut(&to).and_then(|sending| sending.file(snapshot));
        // The receiver may have requested another file or offset during the read.
        let Some(file) = file.filter(|file| file.next == offset) else { return };
        match bytes {
            Some(bytes) => file.ready = Some(Payload::new(bytes)),
            None => self.forget(to),
        }
    }

    /// Passes buffered chunks to `send` while the rate limit allows. A chunk that `send` rejects
    /// stays buffered. Returns the files whose last chunk was sent.
    pub(crate) fn send(
        &mut self,
        me: Member,
        mut send: impl FnMut(&SnapshotEnvelope) -> Carried,
    ) -> Vec<SendingStatus> {
        let mut ended = Vec::new();
        let receivers: Vec<Member> = self.sendings.keys().copied().collect();
        let first = receivers.partition_point(|to| Some(*to) <= self.last_served);
        let (served, waiting) = receivers.split_at(first);
        for to in waiting.iter().chain(served) {
            let Some(sending) = self.sendings.get_mut(to).filter(|_| self.pace.has_budget()) else {
                break;
            };
            let Some(file) = sending.first_unsent() else { continue };
            let Some(content) = file.ready.take() else { continue };
            let bytes = content.bytes.len() as u64;
            let (snapshot, offset) = (file.id, file.next);
            let message = SnapshotMessage::Chunk { offset, content: content.clone() };
            let envelope = SnapshotEnvelope { from: me, to: *to, snapshot, message };
            if send(&envelope) == Carried::NotNow {
                file.ready = Some(content);
                continue;
            }
            self.pace.on_sent(bytes);
            self.last_served = Some(*to);
            file.next += bytes;
            if file.next == snapshot.bytes {
                ended.push(SendingStatus { to: *to, snapshot, sent_bytes: file.next });
            }
            // The connection accepted the chunk, so the receiver counts as active even if it reads
            // slowly.
            sending.silent_ticks = 0;
        }
        ended
    }

    /// Returns the progress of the current file of each receiver.
    pub(crate) fn status(&self) -> Vec<SendingStatus> {
        let of = |(to, Sending { files, .. }): (&Member, &Sending)| {
            let file = files.iter().find(|file| file.next < file.id.bytes).or(files.back())?;
            Some(SendingStatus { to: *to, snapshot: file.id, sent_bytes: file.next })
        };
        self.sendings.iter().filter_map(of).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::{Incarnation, Index, NodeId, Position, Term};

    fn member(n: u64) -> Member {
        Member { id: NodeId::new(&format!("s{n}")).unwrap(), incarnation: Incarnation(n) }
    }

    fn sender() -> (Sender, SnapshotId) {
        let rate =
            SendRate { chunk_bytes_max: 10, bytes_per_heartbeat: 100, ticks_per_heartbeat: 1 };
        let mut sender = Sender::new(rate);
        sender.tick(LogState::default());
        let position = Position { index: Index(5), term: Term(1) };
        (sender, SnapshotId { position, bytes: 15, hash: [7; 16] })
    }

    #[test]
    fn a_part_that_is_being_read_is_not_read_again_and_leaves_once() {
        let (me, to) = (member(1), member(2));
        let (mut sender, snapshot) = sender();
        assert!(sender.on_fetch(to, snapshot, 0, 15));
        let part = ChunkToRead { to, snapshot, offset: 0, bytes: 10 };
        assert_eq!(sender.take_read(), Some(part));
        // Several turns pass while the read is in flight.
        for _ in 0..3 {
            sender.send(me, |_| panic!("nothing was read yet"));
            assert_eq!(sender.take_read(), None);
        }
        sender.on_read(to, snapshot, 0, Some(vec![1; 10]));
        let mut left = 0;
        for _ in 0..3 {
            sender.send(me, |_| {
                left += 1;
                Carried::Taken
            });
        }
        assert_eq!(left, 1);
        assert_eq!(sender.take_read(), Some(ChunkToRead { offset: 10, bytes: 5, ..part }));
    }

    #[test]
    fn a_receiver_that_changes_its_mind_has_one_part_read_at_a_time() {
        let (me, to) = (member(1), member(2));
        let (mut sender, snapshot) = sender();
        sender.on_fetch(to, snapshot, 0, 15);
        assert!(sender.take_read().is_some());
        for _ in 0..3 {
            assert!(sender.on_fetch(to, snapshot, 7, 15));
            assert_eq!(sender.take_read(), None);
            sender.forget(to);
            sender.on_fetch(to, snapshot, 12, 15);
            assert_eq!(sender.take_read(), None);
        }
        sender.on_read(to, snapshot, 0, Some(vec![1; 10]));
        sender.send(me, |_| panic!("that is not what it wants any more"));
        assert_eq!(sender.take_read(), Some(ChunkToRead { to, snapshot, offset: 12, bytes: 3 }));
    }

    #[test]
    fn an_attachment_is_sent_ahead_and_again_only_if_a_second_fetch_asks_for_it() {
        let (me, to) = (member(1), member(2));
        let (mut sender, first) = sender();
        let second = SnapshotId { hash: [8; 16], ..first };
        let send_all = |sender: &mut Sender| {
            let next = || {
                let ChunkToRead { snapshot, offset, bytes, .. } = sender.take_read()?;
                sender.on_read(to, snapshot, offset, Some(vec![1; bytes as usize]));
                sender.send(me, |_| Carried::Taken);
                Some((snapshot, offset))
            };
            Vec::from_iter(std::iter::from_fn(next).take(10))
        };
        sender.on_fetch(to, first, 0, 15);
        sender.on_window_update(to, second, 15);
        assert_eq!(send_all(&mut sender), [(first, 0), (first, 10), (second, 0), (second, 10)]);
        sender.on_window_update(to, first, 15);
        sender.on_fetch(to, second, 10, 15);
        assert_eq!(send_all(&mut sender), []);
        sender.on_fetch(to, second, 10, 15);
        assert_eq!(send_all(&mut sender), [(second, 10)]);
    }

    #[test]
    fn what_could_not_be_read_is_read_again_when_it_is_asked_for_again() {
        let to = member(2);
        let (mut sender, snapshot) = sender();
        sender.on_fetch(to, snapshot, 0, 15);
        let read = sender.take_read();
        sender.on_read(to, snapshot, 0, None);
        assert!(sender.is_idle());
        assert!(sender.on_fetch(to, snapshot, 0, 15));
        assert_eq!(sender.take_read(), read);
    }

    #[test]
    fn a_late_window_update_does_not_block_the_files_that_follow() {
        let (mut sender, snapshot) = sender();
        let attachment = |hash| SnapshotId { bytes: 5, hash: [hash; 16], ..snapshot };
        sender.on_fetch(member(2), attachment(1), 5, 5);
        sender.on_window_update(member(2), snapshot, 10);
        sender.on_window_update(member(2), attachment(2), 5);
        assert_eq!(sender.take_read().map(|chunk| chunk.snapshot), Some(attachment(2)));
    }
}
