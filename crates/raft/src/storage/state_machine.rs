//! What Raft replicates: anything that turns a sequence of commands into states, the same on every
//! server.

use std::io::{self, Read, Write};

use bytes::Bytes;

use crate::node::Index;
use crate::storage::attachments::{Attachment, Attachments};

/// A deterministic state machine. Given the same commands at the same indexes it must end in the
/// same state and give the same replies, on every server and in every run: it may look at nothing
/// but its own state and the command.
///
/// # Example
///
/// The last command, as a state machine.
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
    /// What applying a command answers to whoever proposed it.
    type Reply;

    /// The state at one moment, which later commands do not change. Long work is done on it, on
    /// another thread.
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

    /// Applies a committed command. A command that the machine does not like is a reply; an error
    /// says that this program cannot know what the command means.
    ///
    /// # Errors
    /// The command cannot be decoded. The server stops: skipping it would make its state differ
    /// from the others'.
    fn apply(&mut self, index: Index, command: &Bytes) -> Result<Self::Reply, Undecodable>;

    /// Applies committed commands one after the other, and hands each reply to `answer`. A machine
    /// whose state is larger than the processor's caches may do better than this: many places in
    /// memory that are read side by side take hardly longer than one. That must not show in states
    /// or replies.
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

    /// The entry at `index` is committed and holds no command. The machine keeps its own count of
    /// what it has applied, so that state and count can never part.
    fn advance(&mut self, index: Index);

    /// The last entry that was applied, or noted by [`advance`](Self::advance). It is part of the
    /// state: [`write`](Self::write) must save it, and [`restore`](Self::restore) must restore it.
    fn applied(&self) -> Index;

    /// The state as it is now. It should take no time in proportion to its size: commands wait.
    fn image(&self) -> Self::Image;

    /// Writes a state, all of it, as a stream. Equal states must give equal bytes.
    ///
    /// # Errors
    /// Those of `out`.
    fn write(image: Self::Image, out: &mut dyn Write) -> io::Result<()>;

    /// The version of what [`write`](Self::write) makes of this state. It stands in the header of a
    /// snapshot, so that an older program refuses to start, and does not take the file for damaged.
    fn state_version(image: &Self::Image) -> u16 {
        let _ = image;
        0
    }

    /// An upper bound, in bytes, of what [`write`](Self::write) would write of the present state.
    /// It is asked for all the time, so it must not take longer for a larger state. With `None` the
    /// replica assumes the size of the newest snapshot and of all entries since, and cannot know
    /// that commands have made the state smaller.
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
    /// on the answer.
    fn gives_space_back(command: &Bytes) -> bool {
        let _ = command;
        false
    }

    /// Reads back what [`write`](Self::write) wrote, up to its end. It must have no side effects:
    /// it runs while another instance is in use, and its result may be discarded.
    ///
    /// # Errors
    /// Those of `input`, or what is read is no state; [`io::ErrorKind::InvalidData`] then.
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
    /// What the decoder says.
    pub reason: String,
}
