//! This member's votes in a takeover. Each is durable, and the member is fenced, before it counts.

use std::cell::{Cell, Ref, RefCell};
use std::fs;
use std::sync::Arc;

use tokio::sync::Notify;

use super::directory::Directory;
use super::error::Error;
use super::messages::{Call, Checksum, Plan, Record, Request, Vote};
use super::states::States;

pub(super) struct Voter {
    pub(super) directory: Directory,
    pub(super) states: Arc<States>,
    record: RefCell<Record>,
    is_fenced: Cell<bool>,
    /// The plan whose self-contained state has arrived last, and the checksum of that file.
    received: Cell<Option<(u64, Checksum)>>,
    /// Why the record could not be written. The member then stops.
    failure: RefCell<Option<Error>>,
    /// Is notified when the record has changed, or a peer has.
    pub(super) changed: Notify,
}

impl Voter {
    pub(super) fn new(directory: Directory, states: Arc<States>, record: Record) -> Voter {
        let (received, failure, changed) = Default::default();
        let is_fenced = Cell::new(directory.is_fenced());
        let record = RefCell::new(record);
        Voter { directory, states, record, is_fenced, received, failure, changed }
    }

    pub(super) fn record(&self) -> Ref<'_, Record> {
        self.record.borrow()
    }

    pub(super) fn is_fenced(&self) -> bool {
        self.is_fenced.get()
    }

    /// Fails once a write has failed, because the contents of the disk are then unknown.
    pub(super) fn check(&self) -> Result<(), Error> {
        self.failure.borrow().clone().map_or(Ok(()), Err)
    }

    /// Makes a change durable, unless `change` returns `None` or a plan is decided.
    pub(super) fn update<T>(
        &self,
        change: impl FnOnce(&mut Record) -> Option<T>,
    ) -> Result<Option<T>, Error> {
        self.check()?;
        let mut record = self.record().clone();
        let Some(result) = record.decided.is_none().then(|| change(&mut record)).flatten() else {
            return Ok(None);
        };
        *self.failure.borrow_mut() = self.directory.write_record(&record).err();
        self.changed.notify_one();
        self.check()?;
        self.is_fenced.set(true);
        self.record.replace(record);
        Ok(Some(result))
    }

    /// Records the decided plan.
    pub(super) fn learn(&self, plan: &Plan) -> Result<(), Error> {
        plan.admitted(&self.record())?;
        self.update(|record| Some(record.decided.insert(plan.clone()).id)).map(drop)
    }

    /// The file with the state of `plan` is durable. An earlier one stays if it was accepted.
    pub(super) fn on_received(&self, plan: u64, checksum: Checksum) {
        if let Some((earlier, _)) = self.received.replace(Some((plan, checksum)))
            && ![Some(plan), self.accepted()].contains(&Some(earlier))
        {
            // A file that stays is removed at the end of the takeover.
            let _ = fs::remove_file(self.directory.state(earlier));
        }
    }

    /// The ID of the accepted plan.
    pub(super) fn accepted(&self) -> Option<u64> {
        self.record().acceptor.accepted().map(|plan| plan.id)
    }

    pub(super) fn respond(&self, Call { origin, to, request }: Call) -> Result<Vote, Error> {
        let is_for_me = (origin, to) == (self.record().origin, self.record().me());
        let granted = match request {
            _ if !is_for_me => None,
            Request::Prepare(.., Some(end)) | Request::Accept(_, Plan { etcd_end: end, .. })
                if self.record().is_ahead_of(end) =>
            {
                None
            }
            Request::Prepare(ballot, rank, _) => {
                self.update(|it| it.acceptor.promise(ballot, rank).then_some(()))?
            }
            Request::Accept(ballot, plan) => {
                let has_state = self.accepted() == Some(plan.id)
                    || match plan.has_checkpoints() {
                        true => self.states.has_checkpoint(&plan),
                        false => self.received.get() == Some((plan.id, plan.state)),
                    };
                self.update(|it| (has_state && it.acceptor.accept(ballot, plan)).then_some(()))?
            }
            Request::Decided(plan) => Some(self.learn(&plan)?),
        };
        let values_through = Some(self.states.values_through());
        Ok(Vote { is_granted: granted.is_some(), accepted: self.accepted(), values_through })
    }
}
