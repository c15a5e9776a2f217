//! The states of the plans that this member has made or received.
//!
//! A state is normally a checkpoint, which refers to the value files that this member's survey has
//! written. Members of the release without checkpoints need a self-contained snapshot instead.
//! Every method that returns a `Result` may wait for the disk.
//!
//! Clients wait while the state is transferred, so a candidate omits the large values up to the
//! revision of the other member's database. That member already has them, because both databases
//! contain the same committed entries up to there.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use kvstore::config::Config;
use kvstore::server::{Pace, Staging, restore_member};
use kvstore::store::{Revision, Store};

use super::directory::Directory;
use super::error::Error;
use super::messages::{Checksum, Peer, Plan};
use super::peers::MESSAGE_BYTES_MAX;

const EXTENSION: &str = "state";

#[derive(Debug)]
pub(super) struct States {
    directory: Directory,
    /// A member that cannot convert its data has none.
    staging: OnceLock<Staging>,
    /// This member's own plan, until its checkpoint replaces the store.
    own: Mutex<Option<(Plan, Store)>>,
    /// Why that checkpoint could not be written.
    failure: OnceLock<Error>,
}

fn name(plan: &Plan) -> String {
    format!("{:016x}.{EXTENSION}", plan.id)
}

impl States {
    pub(super) fn new(directory: Directory) -> States {
        States {
            directory,
            staging: OnceLock::new(),
            own: Mutex::default(),
            failure: OnceLock::new(),
        }
    }

    /// Opens the value files.
    pub(super) fn staging(&self) -> Result<&Staging, Error> {
        if let Some(staging) = self.staging.get() {
            return Ok(staging);
        }
        let path = self.directory.values();
        match Staging::open(&path, Pace::Urgent) {
            Ok(staging) => Ok(self.staging.get_or_init(|| staging)),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Err(Error::Preparing(path)),
            Err(error)
                if error.kind() == io::ErrorKind::PermissionDenied
                    && path.exists()
                    && !self.directory.is_fenced() =>
            {
                let hint = "hint: another user has prepared these files; delete the directory";
                Err(Error::System(format!("cannot open {}: {error}\n{hint}", path.display())))
            }
            Err(error) => Err(self.failed("open", &error)),
        }
    }

    /// Fails once files are gone or cannot be written. The next start converts the data again.
    pub(super) fn check(&self) -> Result<(), Error> {
        let exists =
            self.staging.get().map_or(Ok(()), |_| self.directory.values().metadata().map(drop));
        exists.map_err(|error| self.failed("read", &error))?;
        self.failure.get().cloned().map_or(Ok(()), Err)
    }

    fn failed(&self, doing: &'static str, error: &io::Error) -> Error {
        Error::file(doing, &self.directory.values(), error)
    }

    fn own(&self) -> MutexGuard<'_, Option<(Plan, Store)>> {
        self.own.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Removes what earlier processes have left, except for a preparation and the state of
    /// `accepted`, which must have been verified.
    pub(super) fn remove_outdated(&self, accepted: Option<&Plan>) -> Result<(), Error> {
        let (staging, kept) = (self.staging()?, accepted.map(name));
        let remove = || {
            for entry in fs::read_dir(self.directory.values())? {
                let name = entry?.file_name().to_string_lossy().into_owned();
                if name.ends_with(EXTENSION) && Some(&name) != kept.as_ref() {
                    staging.discard(&name);
                }
            }
            staging.remove_unused()
        };
        remove().map_err(|error| self.failed("write to", &error))
    }

    /// Returns the disk space to etcd, except for a preparation, unless this member has voted.
    pub(super) fn abandon(&self) {
        if let Some(staging) = self.staging.get().filter(|_| !self.directory.is_fenced()) {
            self.own().take();
            // The next takeover removes what stays.
            let _ = staging.clear();
        }
    }

    pub(super) fn set_own(&self, plan: Plan, store: Store) {
        *self.own() = Some((plan, store));
    }

    /// Frees the memory of the own state, so that the state of another member fits.
    pub(super) fn unload(&self) -> Result<(), Error> {
        let mut own = self.own();
        let saved = own.iter().try_for_each(|(plan, store)| self.save_store(plan, store));
        saved.inspect_err(|error| drop(self.failure.set(error.clone())))?;
        *own = None;
        Ok(())
    }

    /// The state of the own plan, or of one whose checkpoint this member has.
    pub(super) fn load(&self, plan: &Plan) -> Result<Store, Error> {
        if let Some((_, store)) = self.own().as_ref().filter(|(own, _)| own.id == plan.id) {
            return Ok(store.clone());
        }
        self.staging()?.load(&name(plan)).map_err(|error| self.failed("read", &error))
    }

    /// Makes the state of the own plan durable as a checkpoint.
    pub(super) fn save(&self, plan: &Plan) -> Result<(), Error> {
        if self.has_checkpoint(plan) { Ok(()) } else { self.save_store(plan, &self.load(plan)?) }
    }

    fn save_store(&self, plan: &Plan, store: &Store) -> Result<(), Error> {
        if self.has_checkpoint(plan) {
            return Ok(());
        }
        let saved = self.staging()?.save(&name(plan), &plan.point()?, store);
        saved.map_err(|error| self.failed("write to", &error))
    }

    /// Makes that state durable as a self-contained snapshot. The result has its checksum.
    pub(super) fn save_self_contained(&self, plan: &Plan) -> Result<Plan, Error> {
        let (directory, store) = (&self.directory, self.load(plan)?);
        let path = directory.state(plan.id);
        let write = || {
            let mut out = Summed { out: directory.temporary_file()?, sum: Checksum::default() };
            store.write_snapshot(&mut out)?;
            directory.publish(out.out, &path).map(|()| out.sum)
        };
        let state = write().map_err(|error| Error::file("write", &path, &error))?;
        Ok(Plan { state, ..plan.clone() })
    }

    /// Whether the checkpoint of a plan and all its values are durable here.
    pub(super) fn has_checkpoint(&self, plan: &Plan) -> bool {
        self.staging.get().is_some_and(|staging| staging.has(&name(plan)))
    }

    /// The revision up to which another member need not send large values.
    pub(super) fn values_through(&self) -> Revision {
        self.staging.get().map(Staging::values_through).unwrap_or_default()
    }

    /// Writes a plan and its state for a member that has the values up to this revision.
    pub(super) fn send(
        (plan, store): (&Plan, &Store),
        values_through: Revision,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        out.write_all((serde_json::to_string(plan)? + "\n").as_bytes())?;
        Staging::send(store, values_through, out)
    }

    /// Stores what [`send`](Self::send) has written.
    pub(super) fn receive(&self, input: impl Read) -> io::Result<()> {
        let (mut input, mut line) = (BufReader::new(input), String::new());
        input.by_ref().take(MESSAGE_BYTES_MAX as u64).read_line(&mut line)?;
        let plan: Plan = serde_json::from_str(&line)?;
        if self.has_checkpoint(&plan) {
            return io::copy(&mut input, &mut io::sink()).map(drop);
        }
        let prepared = self.unload().and_then(|()| Ok((self.staging()?, plan.point()?)));
        let (staging, point) = prepared.map_err(io::Error::other)?;
        // The files of a failed attempt must not fill the disk.
        staging
            .receive(&name(&plan), &point, &mut input)
            .inspect_err(|_| _ = staging.remove_unused())
    }

    /// Checks the state that an earlier process has accepted. The inner error describes damage.
    pub(super) fn verify(&self, plan: &Plan) -> Result<io::Result<()>, Error> {
        Ok(match plan.has_checkpoints() {
            true => self.staging()?.verify(&name(plan)),
            false => self.copy_self_contained(plan, &mut io::sink()),
        })
    }

    /// Creates the directory of the server of `me`. `accepted` is the same plan as this member has
    /// stored it. Without that, the server receives the state from its leader.
    pub(super) fn install(
        &self,
        (decided, me): (&Plan, &Peer),
        accepted: Option<&Plan>,
        config: &Config,
    ) -> Result<(), Error> {
        let (path, member) = (self.directory.kvctl(), (&decided.cluster()?, decided.member(me)?));
        // The server loads the state again, and need not wait until this copy is freed.
        let own = self.own().take();
        let _ = std::thread::Builder::new().spawn(move || drop(own));
        if accepted.is_some_and(|plan| !plan.has_checkpoints()) {
            // The copy of the self-contained state needs the space of the value files.
            let _ = fs::remove_dir_all(self.directory.values());
        }
        let installed = match accepted {
            Some(plan) if plan.has_checkpoints() => {
                self.staging()?.install(&name(plan), &path, config, member)
            }
            _ => {
                let point = accepted.map(Plan::point).transpose()?;
                let copy = |plan| move |out: &mut dyn Write| self.copy_self_contained(plan, out);
                restore_member(&path, config, member, point.zip(accepted.map(copy)))
            }
        };
        if let (Ok(()), None, Some(staging)) = (&installed, accepted, self.staging.get()) {
            staging.offer_values(&path);
        }
        installed.map_err(Error::system)
    }

    fn copy_self_contained(&self, plan: &Plan, out: &mut dyn Write) -> io::Result<()> {
        let path = self.directory.state(plan.id);
        let mut out = Summed { out, sum: Checksum::default() };
        io::copy(&mut BufReader::with_capacity(1 << 20, File::open(&path)?), &mut out)?;
        match out.sum == plan.state {
            true => Ok(()),
            false => Err(io::Error::other(format!("{} is corrupt", path.display()))),
        }
    }
}

/// Computes the checksum of what is written.
pub(super) struct Summed<W> {
    pub(super) out: W,
    pub(super) sum: Checksum,
}

impl<W: Write> Write for Summed<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.out.write_all(bytes)?;
        self.sum.add(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}
