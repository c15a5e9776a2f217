//! Watches. Each request is a read of one page, which waits here until there is an event or its
//! time is over. The waiting ones are answered together, in rounds: equal pages are encoded once,
//! and a long round is followed by a pause, so watchers get larger pages and writes keep their
//! rate.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use tokio::time::Instant;

use super::Pending;
use super::kind::{Access, Properties, RequestKind};
use super::reply::{STATE_MISSING, invalid};
use crate::server::state::Server;
use crate::store::command::CommandLimits;
use crate::store::watch::{WatchFilter, WatchPage};
use crate::store::{FeatureLevel, HistoryPosition, PageBudget, Store, WatchReader};
use crate::wire::frame::{self, FRAME_BYTES_MAX, Message};
use crate::wire::query::{StoreAnswer, Watch};
use crate::wire::request::Route;
use crate::wire::response::ErrorReply;

/// After so long without an event a watcher gets an empty page. It then asks linearizably, which
/// fails at a server that is cut off or behind, and so it moves to another one.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// A round is interrupted after so long, for a turn of the event loop.
const SLICE_MAX: Duration = Duration::from_millis(2);

/// The pause after a round, for each answer in it, and at most. Sending one takes about 10 us.
const PAUSE_PER_ANSWER: Duration = Duration::from_micros(100);
const PAUSE_MAX: Duration = Duration::from_millis(40);

/// For a watcher that got no answer, the pause is this multiple of what the search for events took.
const PAUSE_PER_SEARCH_TIME: u32 = 4;

/// The answers of one slice of a round, by what was asked.
type EncodedPages = BTreeMap<(HistoryPosition, WatchFilter), Bytes>;

impl Properties for Watch {
    fn access(&self) -> Access {
        self.consistency.into()
    }

    fn level(&self) -> FeatureLevel {
        FeatureLevel::HISTORY
    }

    fn route(&self) -> Route {
        self.route
    }

    fn timeout_ms(&self) -> u32 {
        self.timeout_ms
    }

    fn bytes(&self) -> usize {
        size_of::<WatchFilter>() + self.filter.keys.bytes()
    }
}

pub(super) fn check(request: &Watch) -> Result<(), ErrorReply> {
    request.filter.keys.validate(&CommandLimits::default()).map_err(|error| invalid(&error))
}

impl Server {
    /// Goes on with a round, or begins one if it is due. Returns when to call again at the latest.
    pub(crate) fn serve_watches(&mut self) -> Option<Instant> {
        if self.requests.watches.waiting.is_empty() {
            return None;
        }
        let Some(view) = self.store().map(Store::view) else {
            for key in std::mem::take(&mut self.requests.watches).waiting {
                self.respond(key, &self.not_ready(STATE_MISSING.to_owned()));
            }
            return None;
        };
        let (now, watches) = (Instant::now(), &mut self.requests.watches);
        if watches.left_in_round == 0 {
            let due = watches.next_round_at(view.revision());
            if now < due {
                return Some(due);
            }
            watches.begin_round(view.revision());
        }
        let (reader, mut pages) = (view.watch_reader(watches.recent_from), EncodedPages::new());
        let slice_end = Instant::now() + SLICE_MAX;
        while let Some(key) = self.requests.watches.next_in_round() {
            let begun = Instant::now();
            let is_answered = self.serve_watch(key, &reader, &mut pages, now);
            let watches = &mut self.requests.watches;
            watches.waiting.extend((!is_answered).then_some(key));
            let pause = if is_answered {
                PAUSE_PER_ANSWER
            } else {
                begun.elapsed() * PAUSE_PER_SEARCH_TIME
            };
            (watches.pause, watches.ended) = (PAUSE_MAX.min(watches.pause + pause), Instant::now());
            if watches.ended >= slice_end {
                break;
            }
        }
        let watches = &self.requests.watches;
        Some(match watches.left_in_round {
            0 => watches.next_round_at(view.revision()),
            // A deadline that has passed would not let the sockets be read.
            _ => watches.ended + PAUSE_PER_ANSWER,
        })
    }

    /// Answers one watcher if there is something to say. False if it goes on waiting.
    fn serve_watch(
        &mut self,
        key: usize,
        reader: &WatchReader<'_>,
        pages: &mut EncodedPages,
        now: Instant,
    ) -> bool {
        let Some(Pending {
            client: Some(client),
            kind: RequestKind::Watch(watch),
            request_id,
            arrived,
            ..
        }) = self.requests.pending.get_mut(key)
        else {
            self.requests.take(key);
            return true;
        };
        if !client.has_room() {
            return false;
        }
        let wait = WAIT_MAX.min(Duration::from_millis(watch.timeout_ms.into()) / 2);
        let is_due = watch.from.is_none() || now >= *arrived + wait || self.requests.is_stopping;
        let asked = (watch.from.unwrap_or(reader.end()), WatchFilter::clone(&watch.filter));
        let body = match pages.get(&asked) {
            Some(body) => body.clone(),
            None => match reader.page(&asked.1, asked.0, PageBudget::default()) {
                Ok(WatchPage { next, items }) if items.is_empty() && !is_due => {
                    watch.from = Some(next);
                    self.requests.watches.has_unread |= next < reader.end();
                    return false;
                }
                page => {
                    let mut body = BytesMut::new();
                    let has_events = page.as_ref().is_ok_and(|page| !page.items.is_empty());
                    page.map_or_else(StoreAnswer::Rejected, StoreAnswer::Events)
                        .encode_body(&mut body);
                    let body = body.freeze();
                    pages.extend(has_events.then(|| (asked, body.clone())));
                    body
                }
            },
        };
        let (client, id) = (Rc::clone(client), *request_id);
        self.requests.take(key);
        self.clients.respond(&client, |out| {
            frame::encode_with(out, StoreAnswer::KIND, id, FRAME_BYTES_MAX, |out| out.put(body))
        });
        true
    }
}
