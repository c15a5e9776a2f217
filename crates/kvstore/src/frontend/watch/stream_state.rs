//! The state of one stream, and its turn in a round.

use std::collections::{BTreeMap, VecDeque};
use std::slice;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use super::access::Access;
use super::message::{Command, Notice, Refused, WatchId, WatchOptions};
use super::page::{EventFormat, PageError, PageReader};
use super::stream_watch::{Phase, Watch, watch_bytes};
use super::watch_index::{Owner, WatchIndex};
use crate::activity::{Client, InFlight, Subject, WatchHolder};
use crate::metrics::WatchMetrics;
use crate::service::{Caller, ErrorKind, ServiceError};
use crate::store::auth::{AuthError, Privilege};
use crate::store::{Revision, View};

/// No page is read for a stream whose outbox has reached this size.
const OUTBOX_BYTES_MAX: u64 = 256 << 10;

/// A stream takes no command while this many commands, or this many notices, are queued.
const COMMANDS_MAX: usize = 128;
const NOTICES_MAX: usize = 1024;

/// Invariants:
/// - each watch that is neither idle nor compacted is in `runnable`, which may also have other ids;
/// - while a watch sends a large revision, it is first in `runnable` and `is_sending` is set.
#[derive(Debug)]
pub(super) struct Stream {
    access: Access,
    client: Client,
    holder: WatchHolder,
    format: &'static EventFormat,
    watches: BTreeMap<WatchId, Watch>,
    watches_bytes: u64,
    next_id: WatchId,
    runnable: VecDeque<WatchId>,
    is_sending: bool,
    /// Each command, with the number of the first round that may execute it.
    commands: VecDeque<(u64, Command)>,
    progress_requests: usize,
    /// The earliest revision at which a watch has started.
    earliest_start: Revision,
    outbox: VecDeque<Notice>,
    outbox_bytes: u64,
    /// When the front end last looked at the outbox, or the outbox was last empty.
    unread_since: Instant,
    waker: Option<Waker>,
    /// Why the stream has ended.
    pub(super) error: Option<ServiceError>,
    /// It is in the registry's queue for the next round.
    pub(super) is_due: bool,
    /// Its front end has dropped it.
    pub(super) is_closed: bool,
}

/// What a stream uses during its turn.
pub(super) struct Turn<'a, 'v> {
    pub(super) key: usize,
    pub(super) round: u64,
    pub(super) reader: &'a mut PageReader<'v>,
    pub(super) index: &'a mut WatchIndex,
    /// The remaining work is left to the next round after this time.
    pub(super) until: Instant,
}

impl Stream {
    pub(super) fn new(client: &Client, caller: Caller, format: &'static EventFormat) -> Stream {
        Stream {
            client: client.clone(),
            holder: client.hold_watches(&caller, 0),
            access: Access::new(caller),
            format,
            watches: BTreeMap::new(),
            watches_bytes: 0,
            next_id: 0,
            runnable: VecDeque::new(),
            is_sending: false,
            commands: VecDeque::new(),
            progress_requests: 0,
            earliest_start: Revision(u64::MAX),
            outbox: VecDeque::new(),
            outbox_bytes: 0,
            unread_since: Instant::now(),
            waker: None,
            error: None,
            is_due: false,
            is_closed: false,
        }
    }

    pub(super) fn is_ready(&self) -> bool {
        self.error.is_none()
            && self.commands.len() < COMMANDS_MAX
            && self.outbox.len() < NOTICES_MAX
    }

    /// Whether a turn would do anything.
    pub(super) fn has_work(&self) -> bool {
        let can_read = !self.runnable.is_empty() && self.outbox_bytes < OUTBOX_BYTES_MAX;
        can_read || !self.commands.is_empty() && !self.is_sending || self.access.is_due
    }

    /// Users, roles or tokens have changed.
    pub(super) fn on_auth_changed(&mut self) {
        self.access.is_due = self.error.is_none() && !self.watches.is_empty();
    }

    pub(super) fn is_behind(&self) -> bool {
        !self.runnable.is_empty()
    }

    pub(super) fn unread_for(&self) -> Duration {
        if self.outbox.is_empty() { Duration::ZERO } else { self.unread_since.elapsed() }
    }

    pub(super) fn queue(&mut self, round: u64, command: Command) {
        if self.error.is_none() {
            self.commands.push_back((round, command));
        }
    }

    pub(super) fn poll_front(
        &mut self,
        context: &Context<'_>,
    ) -> Poll<Result<Notice, ServiceError>> {
        self.unread_since = Instant::now();
        if let Some(error) = &self.error {
            return Poll::Ready(Err(error.clone()));
        }
        if let Some(notice) = self.outbox.front() {
            return Poll::Ready(Ok(notice.clone()));
        }
        self.waker = Some(context.waker().clone());
        Poll::Pending
    }

    /// Removes the oldest notice, and returns the number of its events.
    pub(super) fn pop(&mut self) -> u64 {
        let Some(notice) = self.outbox.pop_front() else { return 0 };
        self.outbox_bytes -= notice.bytes();
        notice.event_count()
    }

    pub(super) fn measure(&self, total: &mut WatchMetrics) {
        total.streams += 1;
        total.slow_watches += self.runnable.len().min(self.watches.len()) as u64;
        total.pending_events += self.outbox.iter().map(Notice::event_count).sum::<u64>();
    }

    /// A key of the watch has changed in `revision` or later.
    pub(super) fn wake(&mut self, id: WatchId, revision: Revision) {
        let is_open = self.error.is_none();
        if is_open && self.watches.get_mut(&id).is_some_and(|watch| watch.wake(revision)) {
            self.runnable.push_back(id);
        }
    }

    /// Ends the stream and frees its pages. Its watches remain to be removed.
    pub(super) fn end(&mut self, error: ServiceError) {
        (self.outbox, self.outbox_bytes) = (VecDeque::new(), 0);
        (self.runnable, self.commands) = (VecDeque::new(), VecDeque::new());
        self.holder.set_count(0);
        self.access.is_due = false;
        self.error = Some(error);
        self.waker.take().into_iter().for_each(Waker::wake);
    }

    /// Removes any one watch. Returns false if there was none.
    pub(super) fn remove_one(&mut self, index: &mut WatchIndex) -> bool {
        let watch = self.watches.pop_first();
        watch.map(|(_, watch)| index.remove(watch.slot, &watch.options.filter)).is_some()
    }

    /// Reads one page for each watch that is behind, and then executes commands.
    ///
    /// # Errors
    /// The stream cannot continue.
    pub(super) fn take_turn(&mut self, turn: &mut Turn<'_, '_>) -> Result<(), ServiceError> {
        if self.error.is_some()
            || !self.access.authorize_all(turn.reader.view, &self.watches, turn.until)?
        {
            return Ok(());
        }
        for _ in 0..self.runnable.len() {
            if self.outbox_bytes >= OUTBOX_BYTES_MAX || !turn.reader.can_read() {
                break;
            }
            self.advance_next(turn.reader)?;
            if turn.reader.values.wanted.is_some() || Instant::now() >= turn.until {
                break;
            }
        }
        let revision = turn.reader.view.revision();
        self.report_progress(revision);
        while !self.is_sending
            && let Some((_, command)) = self.commands.pop_front_if(|it| it.0 <= turn.round)
        {
            self.access.authorize(turn.reader.view, &[])?;
            self.execute(command, turn);
            self.report_progress(revision);
            if Instant::now() >= turn.until {
                break;
            }
        }
        self.waker.take().into_iter().for_each(Waker::wake);
        Ok(())
    }

    fn advance_next(&mut self, reader: &mut PageReader<'_>) -> Result<(), ServiceError> {
        let Some(id) = self.runnable.pop_front() else { return Ok(()) };
        let is_runnable =
            |watch: &&mut Watch| !matches!(watch.phase, Phase::Idle | Phase::Compacted);
        let Some(watch) = self.watches.get_mut(&id).filter(is_runnable) else { return Ok(()) };
        // The page may come from a view before a compaction, but the newest permissions apply.
        self.access.authorize_watch(reader.view, watch)?;
        let notice = match watch.advance(id, reader, self.format) {
            Ok(notice) => notice,
            Err(PageError::Loading) => {
                self.runnable.push_front(id);
                return Ok(());
            }
            Err(PageError::Failed(error)) => return Err(error),
            Err(PageError::Rejected(rejection)) => {
                let message = format!("cannot finish a watch response: {rejection}");
                return Err(ServiceError::not_applied(ErrorKind::NotReady, message));
            }
        };
        self.is_sending = matches!(watch.phase, Phase::Sending(_));
        match watch.phase {
            Phase::Sending(_) => self.runnable.push_front(id),
            Phase::Reading | Phase::Measuring(_) => self.runnable.push_back(id),
            Phase::Idle | Phase::Compacted => {}
        }
        notice.into_iter().for_each(|notice| self.push(notice));
        Ok(())
    }

    fn execute(&mut self, command: Command, turn: &mut Turn<'_, '_>) {
        let view = turn.reader.view;
        let revision = view.revision();
        match command {
            Command::Create(options) => {
                self.earliest_start = self.earliest_start.min(options.start.unwrap_or(revision));
                let subject = Subject::read("watch", [options.filter.keys.clone()]);
                let mut in_flight = InFlight::of(&self.client, &self.access.caller, subject);
                let created = self.create(turn.key, options, view, turn.index);
                in_flight.set_outcome(created.as_ref().err().map(error_of).as_ref());
                self.holder.set_count(self.watches.len());
                if let Err(reason) = created {
                    self.push(Notice::Refused(reason, revision));
                }
            }
            Command::Refuse(reason, keys) => {
                let allowed = self.access.authorize(view, keys.as_slice());
                self.push(Notice::Refused(allowed.map_or(Refused::Denied, |()| reason), revision));
            }
            Command::Cancel(id) => {
                if let Some(watch) = self.watches.remove(&id) {
                    self.watches_bytes -= watch_bytes(&watch.options.filter);
                    turn.index.remove(watch.slot, &watch.options.filter);
                    self.holder.set_count(self.watches.len());
                    self.push(Notice::Canceled(id, revision));
                }
            }
            Command::PrepareResume if view.check_changes_kept(self.earliest_start).is_ok() => {}
            Command::RequestProgress | Command::PrepareResume => {
                self.progress_requests = COMMANDS_MAX.min(self.progress_requests + 1);
            }
            Command::Tick => {
                let watches = self.watches.iter_mut();
                let idle = watches.filter_map(|(id, watch)| watch.tick(revision).then_some(*id));
                for id in idle.collect::<Vec<WatchId>>() {
                    self.push(Notice::Progress(Some(id), revision));
                }
            }
        }
    }

    fn create(
        &mut self,
        key: usize,
        options: WatchOptions,
        view: &View,
        index: &mut WatchIndex,
    ) -> Result<(), Refused> {
        let keys = slice::from_ref(&options.filter.keys);
        self.access.authorize(view, keys).map_err(|_| Refused::Denied)?;
        if options.id.is_some_and(|id| self.watches.contains_key(&id)) {
            return Err(Refused::DuplicateId);
        }
        let bytes = self.watches_bytes + watch_bytes(&options.filter);
        if !index.has_room_for_stream_of(bytes) {
            return Err(Refused::TooManyWatches);
        }
        self.watches_bytes = bytes;
        let id = options.id.unwrap_or_else(|| self.take_free_id());
        let slot = index.insert(&options.filter, Owner::Stream(key, id));
        let (watch, compacted) = Watch::new(slot, options, view);
        self.runnable.extend((watch.phase == Phase::Reading).then_some(id));
        self.watches.insert(id, watch);
        self.push(Notice::Created(id, view.revision()));
        compacted.into_iter().for_each(|oldest| self.push(Notice::Compacted { id, oldest }));
        Ok(())
    }

    fn take_free_id(&mut self) -> WatchId {
        while self.watches.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }

    /// Responds to the progress requests, unless a watch is still behind.
    fn report_progress(&mut self, revision: Revision) {
        if self.progress_requests == 0 || self.is_behind() {
            return;
        }
        let requests = std::mem::take(&mut self.progress_requests);
        if !self.watches.is_empty() && self.watches.values().all(|it| it.is_up_to_date(revision)) {
            (0..requests).for_each(|_| self.push(Notice::Progress(None, revision)));
        }
    }

    fn push(&mut self, notice: Notice) {
        if self.outbox.is_empty() {
            self.unread_since = Instant::now();
        }
        self.outbox_bytes += notice.bytes();
        self.outbox.push_back(notice);
    }
}

/// Describes a watch that was not created.
fn error_of(reason: &Refused) -> ServiceError {
    let text = match reason {
        Refused::Denied => return AuthError::PermissionDenied(Privilege::Read).into(),
        Refused::TooManyWatches => "there are too many watches",
        _ => "the watch is invalid",
    };
    ServiceError::not_applied(ErrorKind::Invalid, text)
}
