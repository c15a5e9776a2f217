//! Long-running work, such as snapshot I/O and slow commands. The owner of a replica runs each job
//! on a background thread, or in a later step of a simulation, and returns the result. Safety does
//! not depend on when a job runs.

use std::io;

use bytes::Bytes;

use crate::node::{Configuration, Member, Position, SnapshotId, SnapshotPoint, TermTags};
use crate::storage::state_machine::{BackgroundWork, SlowCommand, StateMachine};
use crate::storage::{Lacking, SnapshotError, SnapshotStore};

/// Work that the owner of a replica runs on any thread, and whose result it passes to
/// [`Replica::finish_job`](super::Replica::finish_job). The data directory stays locked until the
/// job is run or dropped.
pub struct Job<M: StateMachine> {
    pub(super) store: SnapshotStore,
    pub(super) kind: JobKind<M>,
}

/// The result of a [`Job`].
pub struct JobDone<M: StateMachine> {
    pub(super) result: JobResult<M>,
}

pub(super) enum JobKind<M: StateMachine> {
    /// Writes the state as a snapshot.
    Write { point: SnapshotPoint, terms: Vec<Position>, tags: TermTags, image: M::Image },
    /// Reserves disk space for the next snapshot.
    ReserveSpace { bytes: u64 },
    /// Removes the unneeded snapshots, and immediately reserves space for the next one.
    Prune { needed: Vec<SnapshotId>, reserve_bytes: u64 },
    /// Removes the snapshots that are older than the newest of these, and not among them.
    RemoveUnneeded(Vec<SnapshotId>),
    /// Like `RemoveUnneeded`, as the last step of a purge.
    FinishPurge(Vec<SnapshotId>),
    /// Removes a received snapshot that the node no longer needs.
    Discard(SnapshotId),
    /// Verifies a snapshot that a follower reported as corrupt, or whose file is missing.
    Check(SnapshotId),
    /// Reads a chunk of a snapshot for sending.
    ReadChunk { to: Member, snapshot: SnapshotId, offset: u64, bytes: u64 },
    /// Verifies an attachment that could not be read for sending, or that arrived corrupt.
    CheckAttachment { snapshot: SnapshotId, file: SnapshotId },
    /// Reads a chunk of an attachment for sending.
    ReadAttachmentChunk { to: Member, file: SnapshotId, offset: u64, bytes: u64 },
    /// Determines the offset at which the transfer of a snapshot can resume.
    BeginReceiving(SnapshotId),
    /// Writes a part of a snapshot that is being received.
    WritePiece { snapshot: SnapshotId, offset: u64, pieces: Vec<Bytes> },
    /// Restores a state machine from a received snapshot, unless an attachment is missing or the
    /// snapshot comes from a log without the entry `committed`.
    FinishReceiving { snapshot: SnapshotId, committed: Position, tags: TermTags },
    /// Verifies a received attachment, and renames it to its final name.
    FinishAttachment(SnapshotId),
    /// Writes attachments between snapshots.
    Background(BackgroundWork),
    /// Drops a state machine, which takes time in proportion to its size.
    Drop(M),
    /// Runs the slow part of a command.
    RunCommand(Box<dyn SlowCommand<M>>),
    /// Drops a finished command, with the state that it has replaced.
    DropCommand(Box<dyn SlowCommand<M>>),
}

pub(super) enum JobResult<M: StateMachine> {
    Written(Result<SnapshotId, SnapshotError>),
    SpaceReserved(io::Result<()>),
    Checked(SnapshotId, Result<(), SnapshotError>),
    ChunkRead(Member, SnapshotId, u64, Result<Vec<u8>, SnapshotError>),
    AttachmentChecked {
        snapshot: SnapshotId,
        file: SnapshotId,
        result: Result<(), SnapshotError>,
    },
    AttachmentChunkRead(Member, SnapshotId, u64, Option<Vec<u8>>),
    Lacks(SnapshotId, Lacking),
    Forked(SnapshotId),
    AttachmentFinished(SnapshotId, Result<(), SnapshotError>),
    BackgroundDone(io::Result<()>),
    Begun(SnapshotId, Result<u64, SnapshotError>),
    PieceWritten(SnapshotId, u64, Result<(), SnapshotError>),
    Restored(SnapshotId, Result<(Configuration, M), SnapshotError>),
    CommandRun(Box<dyn SlowCommand<M>>),
    Discarded,
    Pruned(io::Result<()>),
    Purged(io::Result<()>),
    /// A cleanup has finished. The replica does not need its result.
    CleanedUp,
}

impl<M: StateMachine> Job<M> {
    /// Whether committed entries wait for this job. It should then not run at a low priority.
    #[must_use]
    pub fn is_urgent(&self) -> bool {
        matches!(self.kind, JobKind::RunCommand(_))
    }

    /// Runs the job. This may take as long as reading or writing the whole state.
    #[must_use = "the replica makes no progress until the finished job is returned to it"]
    pub fn run(self) -> JobDone<M> {
        let Self { store, kind } = self;
        let result = match kind {
            JobKind::Write { point, terms, tags, image } => {
                let store = store.recording_terms(terms, tags, point.position);
                JobResult::Written(store.write::<M>(&point, image))
            }
            JobKind::ReserveSpace { bytes } => JobResult::SpaceReserved(store.reserve_space(bytes)),
            JobKind::Prune { needed, reserve_bytes } => {
                // If this fails, the next prune removes the remaining files.
                let _ = store.prune(&needed);
                JobResult::Pruned(store.reserve_space(reserve_bytes))
            }
            JobKind::RemoveUnneeded(needed) => {
                let _ = store.prune(&needed);
                JobResult::CleanedUp
            }
            JobKind::FinishPurge(needed) => JobResult::Purged(store.prune(&needed).map(drop)),
            JobKind::Discard(snapshot) => {
                let _ = store.discard_received(snapshot);
                JobResult::Discarded
            }
            JobKind::Check(snapshot) => JobResult::Checked(snapshot, store.check(snapshot)),
            JobKind::ReadChunk { to, snapshot, offset, bytes } => {
                let read = store.read_chunk(snapshot, offset, bytes);
                JobResult::ChunkRead(to, snapshot, offset, read)
            }
            JobKind::BeginReceiving(snapshot) => {
                JobResult::Begun(snapshot, store.begin_receiving(snapshot))
            }
            JobKind::WritePiece { snapshot, offset, pieces } => {
                let end = offset + pieces.iter().map(|piece| piece.len() as u64).sum::<u64>();
                let written = store.write_piece(snapshot, offset, &pieces);
                JobResult::PieceWritten(snapshot, end, written)
            }
            JobKind::FinishReceiving { snapshot, committed, tags }
                if store.is_forked(snapshot, committed, &tags) =>
            {
                JobResult::Forked(snapshot)
            }
            JobKind::FinishReceiving { snapshot, .. } => match store.begin_attachment(snapshot) {
                Ok(None) => JobResult::Restored(snapshot, store.finish_receiving(snapshot)),
                Ok(Some(lacking)) => JobResult::Lacks(snapshot, lacking),
                Err(error) => JobResult::Restored(snapshot, Err(error)),
            },
            JobKind::FinishAttachment(file) => {
                JobResult::AttachmentFinished(file, store.finish_attachment(file))
            }
            JobKind::CheckAttachment { snapshot, file } => {
                let result = store.check_attachment(snapshot, file);
                JobResult::AttachmentChecked { snapshot, file, result }
            }
            JobKind::ReadAttachmentChunk { to, file, offset, bytes } => {
                let read = store.read_attachment_chunk(file, offset, bytes);
                JobResult::AttachmentChunkRead(to, file, offset, read.ok())
            }
            JobKind::Background(work) => JobResult::BackgroundDone(work()),
            JobKind::RunCommand(mut command) => {
                command.run();
                JobResult::CommandRun(command)
            }
            JobKind::DropCommand(command) => {
                drop(command);
                JobResult::CleanedUp
            }
            JobKind::Drop(machine) => {
                drop(machine);
                JobResult::CleanedUp
            }
        };
        JobDone { result }
    }
}
