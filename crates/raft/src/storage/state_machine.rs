//! The interface of the replicated state machine, which applies the same sequence of commands on
//! every server.

use std::io::{self, Read, Write};

use bytes::Bytes;

use crate::node::Index;
use crate::storage::attachments::{Attachment, Attachments};

/// A deterministic state machine. The same commands at the same indexes must produce the same state
/// and the same replies, on every server and in every run. Applying a command may therefore depend
/// only on the state and the command.
///
/// # Example
///
/// A register that stores the last command.
///
/// ```
/// use std::io::{self, Read, Write};
///
/// use bytes::Bytes;
/// use raft::node::Index;
/// use raft::{StateMachine, Undecodable};
///
/// #[derive(Clone, Debug, Default, PartialEq)]
/// struct Register {
///     value: Bytes,
///     applied: Index,
/// }
///
/// impl StateMachine for Register {
///     /// The value before.
///     type Reply = Bytes;
///     // Cloning shares the bytes, so this takes no time however many there are.
///     type Image = Register;
///
///     fn apply(&mut self, index: Index, command: &Bytes) -> Result<Bytes, Undecodable> {
///         self.applied = index;
///         Ok(std::mem::replace(&mut self.value, command.clone()))
///     }
///
///     fn advance(&mut self, index: Index) {
///         self.applied = index;
///     }
///
///     fn applied(&self) -> Index {
///         self.applied
///     }
///
///     fn image(&self) -> Register {
///         self.clone()
///     }
///
///     fn write(image: Register, out: &mut dyn Write) -> io::Result<()> {
///         out.write_all(&image.applied.0.to_be_bytes())?;
///         out.write_all(&image.value)
///     }
///
///     fn restore(input: &mut dyn Read) -> io::Result<Register> {
///         let (mut applied, mut value) = ([0; 8], Vec::new());
///         input.read_exact(&mut applied)?;
///         input.read_to_end(&mut value)?;
///         let applied = Index(u64::from_be_bytes(applied));
///         Ok(Register { value: value.into(), applied })
///     }
/// }
///
/// let mut register = Register::default();
/// register.apply(Index(1), &"old".into())?;
/// assert_eq!(register.apply(Index(2), &"new".into())?, "old");
///
/// let mut bytes = Vec::new();
/// Register::write(register.image(), &mut bytes)?;
/// assert_eq!(Register::restore(&mut bytes.as_slice())?, register);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub trait StateMachine: Sized + Send + 'static {
    /// The result of a command, which is returned to the client that proposed it.
    type Reply;

    /// A point-in-time view of the state, which later commands do not change. Snapshots are written
    /// from it on another thread.
    type Image: Send + 'static;

    /// The highest [`state_version`](Self::state_version) that [`restore`](Self::restore) reads.
    const STATE_VERSION_MAX: u16 = 0;

    /// Whether the replica tests each snapshot with [`restore`](Self::restore) before it compacts
    /// the log. If the test fails, it keeps the log and reports
    /// [`SnapshotEvent::NotWritten`](crate::replica::SnapshotEvent::NotWritten).
    ///
    /// The test briefly needs memory for a second copy of the state. Turn it off only if that is
    /// too much, and your own tests cover `write` and `restore`: no server can restart from an
    /// unusable snapshot once the log is compacted.
    const TEST_SNAPSHOTS: bool = true;

    /// Whether the only voter of a cluster writes parity for its snapshots.
    #[doc(hidden)]
    const WRITES_PARITY: bool = false;

    /// Applies a committed command. A command that the state machine rejects must produce a reply.
    /// An error means only that this version of the program cannot interpret the command.
    ///
    /// # Errors
    /// The command cannot be decoded. The server then stops, because skipping the command would
    /// make its state diverge from that of the other servers.
    fn apply(&mut self, index: Index, command: &Bytes) -> Result<Self::Reply, Undecodable>;

    /// Applies committed commands in order, and passes each reply to `answer`. A state machine that
    /// is larger than the CPU caches can override this to overlap the cache misses of several
    /// commands. The resulting state and replies must be the same.
    ///
    /// # Errors
    /// A command cannot be decoded. Those before it were applied and answered.
    fn apply_all<'a>(
        &mut self,
        commands: impl Iterator<Item = (Index, &'a Bytes)>,
        mut answer: impl FnMut(Self::Reply),
    ) -> Result<(), Undecodable> {
        for (index, command) in commands {
            answer(self.apply(index, command)?);
        }
        Ok(())
    }

    /// Like [`apply_all`](Self::apply_all), but stops before the first command that would delay
    /// heartbeats, and returns that command. The replica applies nothing else until it has finished
    /// the command.
    ///
    /// # Errors
    /// A command cannot be decoded. Those before it were applied and answered.
    fn apply_until_slow<'a>(
        &mut self,
        commands: impl Iterator<Item = (Index, &'a Bytes)>,
        answer: impl FnMut(Self::Reply),
    ) -> Result<Option<Box<dyn SlowCommand<Self>>>, Undecodable> {
        self.apply_all(commands, answer).map(|()| None)
    }

    /// Advances the applied index past a committed entry that has no command. The state machine
    /// tracks that index itself, so that the index always matches the state.
    fn advance(&mut self, index: Index);

    /// The index of the last entry that was applied or passed to [`advance`](Self::advance). It is
    /// part of the state: [`write`](Self::write) must save it, and [`restore`](Self::restore) must
    /// restore it.
    fn applied(&self) -> Index;

    /// Returns an image of the current state. This blocks the replica, so its cost should not grow
    /// with the size of the state.
    fn image(&self) -> Self::Image;

    /// Serializes the whole state to `out`. Equal states must produce equal bytes.
    ///
    /// # Errors
    /// Writing to `out` failed.
    fn write(image: Self::Image, out: &mut dyn Write) -> io::Result<()>;

    /// The version of the format in which [`write`](Self::write) serializes this state. It is
    /// stored in the snapshot header, so that an older program refuses to start instead of treating
    /// the file as corrupt.
    fn state_version(image: &Self::Image) -> u16 {
        let _ = image;
        0
    }

    /// An upper bound, in bytes, of the output of [`write`](Self::write) for the current state. It
    /// is called frequently, and must take constant time. If it returns `None`, the replica uses
    /// the size of the newest snapshot plus all later entries, and cannot detect that the state has
    /// shrunk.
    fn state_bytes_max(&self) -> Option<u64> {
        None
    }

    /// The bytes of the state that record recent commands, and that later commands will displace.
    /// The replica lets the log grow by this much more between snapshots, so that they do not
    /// repeat the same history. It is called at every tick, and must be quick.
    fn history_bytes(&self) -> u64 {
        0
    }

    /// Whether this command can only make the state smaller. A server whose disk is nearly full
    /// still accepts such commands when it refuses others. [`apply`](Self::apply) must not depend
    /// on the result.
    fn gives_space_back(command: &Bytes) -> bool {
        let _ = command;
        false
    }

    /// Deserializes the output of [`write`](Self::write), and must consume all of it. It must have
    /// no side effects: it runs while another instance is in use, and its result may be discarded.
    ///
    /// # Errors
    /// Reading from `input` failed, or the data is not a valid state. The latter should be reported
    /// as [`io::ErrorKind::InvalidData`].
    fn restore(input: &mut dyn Read) -> io::Result<Self>;

    // The remaining methods serve a machine that keeps a part of its state in `Attachments`.

    /// Lets a machine that was not restored from a snapshot use attachments.
    #[doc(hidden)]
    #[must_use]
    fn attach(self, attachments: &Attachments) -> Self {
        let _ = attachments;
        self
    }

    /// Returns the attachments that the snapshot of `image` will refer to. It runs in a job, and
    /// may add attachments.
    #[doc(hidden)]
    fn prepare_snapshot(image: &Self::Image) -> Vec<Attachment> {
        let _ = image;
        Vec::new()
    }

    /// Like [`write`](Self::write), but the bytes may refer to `listed`, and may differ between
    /// equal states.
    #[doc(hidden)]
    fn write_attached(
        image: Self::Image,
        listed: &[Attachment],
        out: &mut dyn Write,
    ) -> io::Result<()> {
        let _ = listed;
        Self::write(image, out)
    }

    /// Reads back what `write` or `write_attached` wrote. It may add attachments.
    #[doc(hidden)]
    fn restore_attached(
        input: &mut dyn Read,
        attachments: &Attachments,
        listed: Vec<Attachment>,
    ) -> io::Result<Self> {
        let _ = (attachments, listed);
        Self::restore(input)
    }

    /// Work that writes attachments between snapshots. The replica calls this in every turn, unless
    /// such work is running or has just failed.
    #[doc(hidden)]
    fn background_work(&self) -> Option<BackgroundWork> {
        None
    }

    /// The size of its attachments. It is called at every tick, and must be quick.
    #[doc(hidden)]
    fn attached_bytes(&self) -> u64 {
        0
    }

    /// Whether a snapshot would now free or replace attachments, although the log has not grown.
    #[doc(hidden)]
    fn wants_snapshot(&self) -> bool {
        false
    }

    /// The part of [`state_bytes_max`](Self::state_bytes_max) that is only room to write
    /// attachments. Unless it is 0, the replica accepts only the entries for which the disk has
    /// space outside the log too.
    #[doc(hidden)]
    fn working_bytes(&self) -> u64 {
        0
    }

    /// The part of [`state_bytes_max`](Self::state_bytes_max) that is yet to be written to
    /// attachments. Only the next snapshot needs space for it.
    #[doc(hidden)]
    fn unattached_bytes(&self) -> u64 {
        0
    }

    /// Fails if a damaged attachment keeps the machine from applying this command. A recovery then
    /// discards the command and all later entries.
    #[doc(hidden)]
    fn check_applicable(&self, command: &Bytes) -> io::Result<()> {
        let _ = command;
        Ok(())
    }

    /// Discards the parts of the state that are in damaged attachments, at the end of a recovery.
    /// Returns a description of the loss, if there is one.
    #[doc(hidden)]
    fn discard_unreadable(&mut self) -> io::Result<Option<String>> {
        Ok(None)
    }
}

/// See [`StateMachine::background_work`].
#[doc(hidden)]
pub type BackgroundWork = Box<dyn FnOnce() -> io::Result<()> + Send + Sync>;

/// A committed command that is applied in a [job](crate::replica::Job), typically to a copy of the
/// state. It is also dropped in a job, so it may keep the state that it has replaced.
pub trait SlowCommand<M: StateMachine>: Send + Sync {
    /// Does the slow part. The state machine must not change.
    fn run(&mut self);

    /// Whether [`run`](Self::run) could not finish yet. The replica then calls it again after a
    /// heartbeat interval.
    fn must_run_again(&self) -> bool {
        false
    }

    /// Why [`run`](Self::run) has failed, if it has. The replica then stops with a fatal error,
    /// because skipping the command would make its state differ from that of the other members.
    fn failure(&self) -> Option<io::Error> {
        None
    }

    /// Leaves `machine` as [`StateMachine::apply`] would have, and returns the same reply. It is
    /// called once, after [`run`](Self::run), and must be quick.
    fn finish(&mut self, machine: &mut M) -> M::Reply;
}

/// A committed command that this program cannot decode.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "cannot decode committed entry {index} ({reason}); run the version of this program that \
     proposed it"
)]
pub struct Undecodable {
    /// The entry.
    pub index: Index,
    /// The decoder's error message.
    pub reason: String,
}
