//! Chooses the change that an operator most likely wants to undo: the deletion of a namespace of
//! Kubernetes, or else the largest delete, or else the last change.

use std::collections::BTreeMap;

use bytes::Bytes;
use kvstore::store::Record;
use kvstore::wire::feed::Moment;
use kvstore::{KeyValue, Keys};

use super::deletes::Deletes;
use super::is_delete;
use crate::backup::ArchivedRevision;
use crate::key_filter::{KeyFilter, split_namespace_key};

/// The field `phase` of a namespace that is being deleted, in protobuf and in JSON.
const TERMINATING: [&[u8]; 2] = [b"\x0a\x0bTerminating", b"\"phase\":\"Terminating\""];

pub(super) struct Mistake {
    /// Completes the words "to undo".
    pub(super) description: String,
    /// Its first revision.
    pub(super) moment: Moment,
    pub(super) filter: KeyFilter,
}

#[derive(Default)]
pub(super) struct MistakeFinder {
    /// The key of each namespace that is being deleted, and when that began.
    terminating: BTreeMap<Bytes, Moment>,
    namespace: Option<(Bytes, Moment)>,
    /// Keys with a lease do not count, because they are usually deleted when it expires.
    open: Option<Deletes>,
    largest: Option<Deletes>,
    last: Option<Moment>,
}

fn is_terminating(value: &[u8]) -> bool {
    TERMINATING.iter().any(|field| value.windows(field.len()).any(|it| it == *field))
}

/// Kubernetes first marks a namespace, and deletes its objects seconds later. If the marked
/// namespace were restored, it would be deleted again.
pub(super) fn marks_namespace((entry, previous): &(KeyValue, Option<Record>)) -> bool {
    let was_active = |it: &Record| it.load().is_ok_and(|it| !is_terminating(it.entry().value));
    split_namespace_key(&entry.key).is_some()
        && is_terminating(&entry.value)
        && previous.as_ref().is_some_and(was_active)
}

impl MistakeFinder {
    /// A revision before the period only tells when the deletion of a namespace began.
    pub(super) fn observe(&mut self, revision: &ArchivedRevision, is_in_period: bool) {
        let ArchivedRevision { moment, changes } = revision;
        for change @ (entry, _) in changes {
            if marks_namespace(change) {
                self.terminating.insert(entry.key.clone(), *moment);
            }
            let began = match is_delete(entry) {
                true => self.terminating.remove(&entry.key),
                false => self.terminating.get(&entry.key).copied(),
            };
            let is_latest =
                |it: &Moment| self.namespace.as_ref().is_none_or(|own| own.1.index < it.index);
            if let Some(began) = began.filter(|it| is_in_period && is_latest(it)) {
                self.namespace = Some((entry.key.clone(), began));
            }
        }
        if !is_in_period {
            return;
        }
        let deleted = changes.iter().filter(|(entry, previous)| {
            is_delete(entry) && previous.as_ref().is_none_or(|it| it.lease().is_none())
        });
        if self.open.as_ref().is_some_and(|it| it.ends_before(*moment, deleted.clone().count())) {
            self.close();
        }
        deleted.for_each(|(entry, _)| _ = Deletes::add(&mut self.open, *moment, &entry.key));
        self.last = Some(*moment);
    }

    fn close(&mut self) {
        let keys_min = self.largest.as_ref().map_or(0, |it| it.keys);
        let closed = self.open.take().filter(|it| it.is_large() && it.keys >= keys_min);
        self.largest = closed.or(self.largest.take());
    }

    /// `filter` has selected the changes.
    pub(super) fn finish(mut self, filter: &KeyFilter) -> Option<Mistake> {
        if let Some((key, moment)) = &self.namespace {
            let (prefix, name) = split_namespace_key(key)?;
            let filter = KeyFilter { keys: Keys::prefix(prefix), namespace: Some(name.to_owned()) };
            let description = format!("the deletion of the namespace {}", name.escape_debug());
            return Some(Mistake { description, moment: *moment, filter });
        }
        let (last, filter) = (self.last?, filter.clone());
        let at_end = self.open.clone().filter(|it| it.last == last && it.keys > 1);
        self.close();
        Some(match self.largest.or(at_end) {
            Some(Deletes { first, keys, .. }) => {
                Mistake { description: format!("the delete of {keys} keys"), moment: first, filter }
            }
            None => Mistake { description: "the last change".to_owned(), moment: last, filter },
        })
    }
}
