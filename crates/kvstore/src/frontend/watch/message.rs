//! What a front end sends to a watch stream, and what it receives.

use std::sync::Arc;

use super::page::Page;
use crate::service::ServiceError;
use crate::store::watch::WatchFilter;
use crate::store::{Keys, Revision};

/// Identifies a watch within its stream.
pub type WatchId = i64;

/// The options of a new watch.
#[derive(Clone, Debug)]
pub struct WatchOptions {
    /// Its id, or `None` for the next free one, counting from 0.
    pub id: Option<WatchId>,
    /// Its events.
    pub filter: WatchFilter,
    /// Its first revision, or `None` for the one after this server's current revision.
    pub start: Option<Revision>,
    /// Whether [`Command::Tick`] applies to it.
    pub wants_ticks: bool,
    /// Whether its client accepts a revision in several messages.
    pub accepts_fragments: bool,
}

/// A request to a stream. Commands are executed in order.
#[derive(Clone, Debug)]
pub enum Command {
    /// Creates a watch.
    Create(WatchOptions),
    /// Refuses a creation that the front end has found invalid, in its place among the others. If
    /// the caller may not read the keys, the reason is [`Refused::Denied`] instead.
    Refuse(Refused, Option<Keys>),
    /// Removes a watch. An unknown id is ignored.
    Cancel(WatchId),
    /// Requests one progress notice for the whole stream, as soon as all watches have caught up. It
    /// is ignored if there is no watch, or if one is compacted or starts in the future.
    RequestProgress,
    /// The same, but only if the start of a watch has been compacted. A client could not otherwise
    /// resume that watch if it has had no events.
    PrepareResume,
    /// Requests a progress notice for each watch that is up to date and had no event since the
    /// previous tick.
    Tick,
}

/// Why a watch was not created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refused {
    /// The reason that the front end gave.
    Invalid(&'static str),
    /// The caller may not read all of its keys.
    Denied,
    /// The stream has a watch with this id.
    DuplicateId,
    /// The watches of the stream or the worker have reached their memory limit.
    TooManyWatches,
}

/// A message for the client of a stream. Each revision is that of this server's store.
#[derive(Clone, Debug)]
pub enum Notice {
    /// A watch was created.
    Created(WatchId, Revision),
    /// A watch was not created.
    Refused(Refused, Revision),
    /// A watch was removed.
    Canceled(WatchId, Revision),
    /// The next revision of a watch is compacted. It keeps its id until it is cancelled.
    Compacted {
        /// The watch.
        id: WatchId,
        /// The oldest revision from which a watch can start.
        oldest: Revision,
    },
    /// A value of the next events is lost. The watch keeps its id until it is cancelled.
    Failed(WatchId, ServiceError),
    /// Earlier notices contain all events up to the revision, for one watch or for all.
    Progress(Option<WatchId>, Revision),
    /// Events of one watch.
    Events(Events),
}

/// A page of events for one watch.
#[derive(Clone, Debug)]
pub struct Events {
    /// The watch.
    pub id: WatchId,
    /// The events. They are whole revisions, unless `part` is set.
    pub page: Arc<Page>,
    /// The revision of the store, if the watch started in the past and has not caught up yet.
    pub catching_up_to: Option<Revision>,
    /// Whether so many watches have events that the revisions should share one response.
    pub is_crowded: bool,
    /// Set if the page is a part of one large revision.
    pub part: Option<Part>,
}

/// The place of a page in a revision that takes several pages. No other notice comes between them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Part {
    /// The size of the earlier parts, in bytes.
    pub offset: u64,
    /// The size of all parts, in bytes.
    pub total: u64,
    /// As in [`WatchOptions`].
    pub accepts_fragments: bool,
}

impl Notice {
    pub(super) fn event_count(&self) -> u64 {
        if let Notice::Events(events) = self { events.page.event_count } else { 0 }
    }

    /// The memory that the notice holds.
    pub(super) fn bytes(&self) -> u64 {
        let page = if let Notice::Events(events) = self { events.page.bytes().len() } else { 0 };
        (size_of::<Notice>() + page) as u64
    }
}
