//! `GET /v1/kv` and `GET /v1/history`. Each response is one page, which is limited in items, bytes
//! and time. All pages that follow from one request show the same revision.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use http::{Response, StatusCode};
use kvstore::Revision;
use kvstore::store::{
    Content, FeatureLevel, HistoryPosition, KeyVersion, Keys, Order, PageBudget, Record, Rejection,
    Unloaded, View,
};
use serde_json::{Map, Value};

use super::context::Context;
use super::cursor::{Cursor, Position};
use super::error::Error;
use super::filter::Filter;
use super::get::view_at;
use super::response::{
    self, ESCAPED_BYTES_MAX, FIELDS_BYTES_MAX, JSON, Output, borrowed, reserve_versions,
};
use crate::body::ResponseBody;
use crate::etcd::DropOffThread;
use crate::json;

/// The number of items in a page without `limit`.
const LIMIT_DEFAULT: u64 = 1000;

/// A page ends with the item that reaches this size.
const PAGE_BYTES: usize = 1 << 20;

/// Looking at one key or version takes about as long as encoding this many bytes.
const STEP_COST_BYTES: usize = 128;

/// A page of a search ends after this much work, which is enough for about 100,000 short keys.
const SEARCH_COST_BYTES_MAX: usize = 16_000_000;

/// A budget with which a read of the history only checks its position.
const NONE: PageBudget = PageBudget { steps: 0, bytes: 0 };

pub(super) async fn list(context: &Context) -> Result<Response<ResponseBody>, Error> {
    let is_keys_only = context.query.flag("keys_only")?;
    let content = if is_keys_only { Content::KeysOnly } else { Content::KeysAndValues };
    let (mut page, view, position) =
        Page::open(context, context.query.revision()?, FeatureLevel::BASE).await?;
    let filter = Filter::of(&context.query, position.as_ref())?;
    let mut unread = Some(match position {
        None => page.keys.to_range(),
        Some(Position::AfterKey(key)) => page.keys.to_range().above(key),
        Some(Position::AtKey { key, .. } | Position::InSearch { key, .. }) => {
            page.keys.to_range().starting_at(key)
        }
        Some(Position::Change { .. }) => return Err(Cursor::invalid()),
    });
    let view = view.get().ok_or_else(Error::stopping)?;
    page.output.text("\"entries\":[");
    let (mut previous, mut search_cost) = (None, 0);
    while let Some(range) = unread.take() {
        for step in view.scan_records(&range, Order::Ascending) {
            let search = filter.search.as_ref();
            let record = step.record.filter(|_| search.is_none_or(|it| it.matches(step.key)));
            let must_stop = search_cost >= SEARCH_COST_BYTES_MAX || page.is_overdue();
            if let Some(last) = previous
                && (must_stop || record.is_some() && page.is_full())
            {
                page.write_pending(context).await?;
                // Both keys are in the range that the caller may read, so the cursor reveals none
                // that a list would not.
                return page.finish(Some(filter.position(last, step.key)));
            }
            previous = Some(step.key);
            let mut cost = STEP_COST_BYTES * (1 + step.later_versions as usize);
            if search.is_some() {
                cost += step.key.len();
                search_cost += cost;
            }
            page.output.work(cost).await?;
            let Some(record) = record else { continue };
            if let Some(prefix) = filter.delimiter.as_ref().and_then(|it| it.fold(step.key)) {
                let mut item = Map::new();
                json::json_bytes(&mut item, "prefix", prefix);
                page.write_pending(context).await?;
                page.push(item).await?;
                // A new scan seeks past the prefix, so its other keys cost nothing.
                unread = range.above_prefix(prefix);
                break;
            }
            match content {
                Content::KeysAndValues => page.push_record(context, record).await?,
                _ => page.push(json::entry(record.without_value(), content)).await?,
            }
        }
    }
    page.write_pending(context).await?;
    page.finish(None)
}

pub(super) async fn history(context: &Context) -> Result<Response<ResponseBody>, Error> {
    let since = context.query.revision()?.map(HistoryPosition::start_of);
    let (mut page, view, position) = Page::open(context, None, FeatureLevel::HISTORY).await?;
    let has_cursor = position.is_some();
    let (from, mut skip) = match position {
        None => (since, 0),
        Some(Position::Change { from, skip }) => (Some(from), skip),
        Some(_) => return Err(Cursor::invalid()),
    };
    let view = view.get().ok_or_else(Error::stopping)?;
    let oldest = view.select_changes(&page.keys, from, NONE)?.selected().oldest;
    if !has_cursor {
        page.rev = since.map_or(oldest, |since| since.revision);
    }
    page.output.text(&format!("\"changes_from\":{oldest},\"changes\":["));
    let mut from = from.unwrap_or(HistoryPosition::start_of(oldest));
    loop {
        context.call.take_turn().await;
        let read = view.select_changes(&page.keys, Some(from), PageBudget::default())?;
        let read = context.call.handle().load(read).await?;
        let _reservation = reserve_versions(&context.worker, read.changes.iter().map(|it| &it.0))?;
        for (index, (version, minute)) in read.changes.iter().enumerate().skip(skip) {
            if page.is_full() {
                let earlier = read.changes.iter().take(index).map(|it| &it.0);
                return page.finish(Some(position_of(version, from, earlier)));
            }
            page.push(json::change(borrowed(version), *minute)).await?;
        }
        let Some(next) = read.next else { return page.finish(None) };
        (from, skip) = (next, skip.saturating_sub(read.changes.len()));
        if page.is_overdue() {
            return page.finish(Some(Position::Change { from, skip }));
        }
    }
}

/// The position of a change that a read from `from` has returned after the changes `earlier`. It
/// lies in the change's own revision, so that it survives the compaction of earlier ones.
fn position_of<'a>(
    change: &KeyVersion,
    from: HistoryPosition,
    earlier: impl Iterator<Item = &'a KeyVersion>,
) -> Position {
    let revision = change.state.mod_revision;
    let skip = earlier.filter(|it| it.state.mod_revision == revision).count();
    Position::Change { from: from.max(HistoryPosition::start_of(revision)), skip }
}

/// A response with an array of items, which is being encoded.
struct Page {
    output: Output,
    cluster: u64,
    revision: Revision,
    /// See [`Cursor::rev`].
    rev: Revision,
    keys: Keys,
    count: u64,
    limit: u64,
    deadline: Instant,
    /// The next items, whose values are loaded together. They cannot fill the page.
    pending: Vec<Record>,
    /// An upper bound of their encoded size.
    pending_bytes: usize,
}

impl Page {
    /// Returns the page, the view that it shows, and the position in the request's cursor. A page
    /// without a cursor shows the revision `at`, or else the current one.
    async fn open(
        context: &Context,
        at: Option<Revision>,
        level: FeatureLevel,
    ) -> Result<(Page, DropOffThread<Arc<View>>, Option<Position>), Error> {
        let Context { query, call, .. } = context;
        let limit = query.number("limit", 1)?.unwrap_or(LIMIT_DEFAULT);
        let consistency = query.consistency()?;
        // An empty cursor is the first page, which keeps the loop of a script simple.
        let cursor = query.get("cursor").filter(|text| !text.is_empty());
        let cursor = cursor.map(|text| Cursor::decode(text)).transpose()?;
        let keys = query.keys()?.or(cursor.as_ref().map(|cursor| cursor.keys.clone()));
        let keys = keys.unwrap_or(Keys::Prefix(Bytes::new()));
        let rev = query.revision()?;
        let differs = |it: &Cursor| it.keys != keys || rev.is_some_and(|rev| rev != it.rev);
        if cursor.as_ref().is_some_and(differs) {
            return Err(Error::usage(
                "the cursor is for other keys or another revision; repeat the parameters of the \
                 first page, or send only the cursor",
            ));
        }
        let at = cursor.as_ref().map(|cursor| cursor.revision).or(at);
        let consistency = call.handle().consistency_at(consistency, at);
        let view = context.read(&keys, (consistency, level)).await?;
        let cluster = call.handle().state().cluster_id;
        if cursor.as_ref().is_some_and(|cursor| cursor.cluster != cluster) {
            return Err(Error::usage(
                "the cursor is from another cluster or from before a restore; start again without \
                 it",
            ));
        }
        // This error comes first, because it names the oldest revision whose changes remain.
        if let Some(Cursor { position: Position::Change { from, .. }, .. }) = &cursor
            && let Err(error @ Rejection::Compacted { .. }) =
                view.select_changes(&keys, Some(*from), NONE)
        {
            return Err(error.into());
        }
        let view = view_at(view, at)?;
        let (revision, mut output) = (view.revision(), Output::new(&context.worker));
        output.text(&format!("{{\"revision\":{revision},"));
        let deadline = Instant::now() + call.timeout();
        let rev = cursor.as_ref().map_or(revision, |cursor| cursor.rev);
        let (count, pending, pending_bytes) = Default::default();
        let page = Page {
            output,
            cluster,
            revision,
            rev,
            keys,
            count,
            limit,
            deadline,
            pending,
            pending_bytes,
        };
        Ok((page, DropOffThread::new(view), cursor.map(|cursor| cursor.position)))
    }

    fn is_full(&self) -> bool {
        self.count >= self.limit || self.output.len() >= PAGE_BYTES
    }

    /// Whether the page has held its view for too long. The view keeps replaced values in memory.
    fn is_overdue(&self) -> bool {
        Instant::now() >= self.deadline
    }

    async fn push(&mut self, item: Map<String, Value>) -> Result<(), Error> {
        self.output.text(if self.count == 0 { "" } else { "," });
        self.count += 1;
        self.output.object(item).await
    }

    /// Adds a key with its value. It is written at the latest when it may be the last of the page.
    async fn push_record(&mut self, context: &Context, record: &Record) -> Result<(), Error> {
        let bytes = record.key().len() + record.value_len();
        self.pending_bytes += ESCAPED_BYTES_MAX * bytes + FIELDS_BYTES_MAX;
        self.pending.push(record.clone());
        if self.count + self.pending.len() as u64 >= self.limit
            || self.output.len() + self.pending_bytes >= PAGE_BYTES
        {
            self.write_pending(context).await?;
        }
        Ok(())
    }

    async fn write_pending(&mut self, context: &Context) -> Result<(), Error> {
        self.pending_bytes = 0;
        let records = Unloaded::records(std::mem::take(&mut self.pending));
        for entry in context.call.handle().load(records).await?.entries() {
            self.push(json::entry(entry, Content::KeysAndValues)).await?;
        }
        Ok(())
    }

    fn finish(self, next: Option<Position>) -> Result<Response<ResponseBody>, Error> {
        let Page { mut output, cluster, revision, rev, keys, .. } = self;
        match next.map(|position| Cursor { cluster, revision, rev, keys, position }.encode()) {
            Some(cursor) => output.text(&format!("],\"more\":true,\"cursor\":\"{cursor}\"}}\n")),
            None => output.text("],\"more\":false}\n"),
        }
        Ok(response::whole(StatusCode::OK, JSON, output.finish()?))
    }
}
