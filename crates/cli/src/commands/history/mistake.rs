//! Chooses the changes that an operator is likely to want undone: the deletions of Kubernetes
//! namespaces, or else the largest deletes, or else the last change.
//!
//! Kubernetes marks a namespace as terminating before it deletes the objects in it, and this module
//! recognizes that mark. A general rule, such as one minute before the first delete, would either
//! restore the mark or undo correct writes.

use std::collections::{BTreeMap, VecDeque};

use archive::ArchivedRevision;
use bytes::Bytes;
use kvstore::store::Record;
use kvstore::wire::feed::Moment;
use kvstore::{KeyValue, Keys};

use super::deletes::Deletes;
use super::is_delete;
use crate::key_filter::{KeyFilter, is_terminating_namespace, split_namespace_key};

/// Only the last deletions of this many namespaces are proposed.
const NAMESPACES_MAX: usize = 5;

pub(super) struct Mistake {
    pub(super) description: String,
    /// Its first revision; `None` for a namespace whose mark was not seen.
    pub(super) moment: Option<Moment>,
    /// The narrowest selection that has all of its keys.
    pub(super) filter: KeyFilter,
}

#[derive(Default)]
pub(super) struct MistakeFinder {
    /// The key of each namespace that is being deleted, and when that began.
    terminating: BTreeMap<Bytes, Moment>,
    namespaces: VecDeque<(Bytes, Option<Moment>)>,
    open: Option<Deletes>,
    /// The largest series of small requests, and of large ones.
    largest: [Option<Deletes>; 2],
    /// The keys of the last revision.
    last: Option<Deletes>,
}

/// Whether a change begins the deletion of a namespace.
pub(super) fn marks_namespace((entry, previous): &(KeyValue, Option<Record>)) -> bool {
    let was_active = |record: &Record| {
        record.load().is_ok_and(|it| !is_terminating_namespace(&entry.key, it.entry().value))
    };
    is_terminating_namespace(&entry.key, &entry.value) && previous.as_ref().is_some_and(was_active)
}

/// Whether a deleted key was a Namespace object, and not another key with such a name.
fn was_namespace((entry, previous): &(KeyValue, Option<Record>)) -> bool {
    let is_object = |record: &Record| {
        record.load().is_ok_and(|it| {
            let value = it.entry().value;
            value.starts_with(b"k8s") || is_terminating_namespace(&entry.key, value)
        })
    };
    split_namespace_key(&entry.key).is_some() && previous.as_ref().is_some_and(is_object)
}

impl MistakeFinder {
    /// Takes each revision, also those before the period, which may have marked a namespace.
    pub(super) fn observe_namespaces(&mut self, revision: &ArchivedRevision, is_in_period: bool) {
        for change @ (entry, _) in &revision.changes {
            let began = if marks_namespace(change) {
                self.terminating.insert(entry.key.clone(), revision.moment);
                Some(revision.moment)
            } else if is_delete(entry) && was_namespace(change) {
                self.terminating.remove(&entry.key)
            } else {
                continue;
            };
            let deletion = (entry.key.clone(), began);
            if is_in_period && !self.namespaces.contains(&deletion) {
                self.namespaces.push_back(deletion);
                self.namespaces.drain(..self.namespaces.len().saturating_sub(NAMESPACES_MAX));
            }
        }
    }

    /// Takes the changes that are listed. A revision that only deletes keys with a lease does not
    /// count, because that lease has usually expired.
    pub(super) fn observe(&mut self, ArchivedRevision { moment, changes }: &ArchivedRevision) {
        let is_expiry = changes.iter().all(|(entry, previous)| {
            is_delete(entry) && previous.as_ref().is_some_and(|it| it.lease().is_some())
        });
        let counted = changes.iter().filter(|_| !is_expiry);
        let deleted = counted.clone().filter(|(entry, _)| is_delete(entry));
        if self.open.as_ref().is_some_and(|it| it.ends_before(*moment, deleted.clone().count())) {
            self.close();
        }
        deleted.for_each(|(entry, _)| Deletes::add(&mut self.open, *moment, &entry.key));
        let mut keys = None;
        counted.for_each(|(entry, _)| Deletes::add(&mut keys, *moment, &entry.key));
        self.last = keys.or(self.last.take());
    }

    fn close(&mut self) {
        let Some(closed) = self.open.take().filter(Deletes::is_large) else { return };
        let [of_small, of_large] = &mut self.largest;
        let largest = if closed.is_bulk { of_large } else { of_small };
        if largest.as_ref().is_none_or(|it| it.keys <= closed.keys) {
            *largest = Some(closed);
        }
    }

    /// `filter` has selected the changes. The most likely mistake comes last.
    pub(super) fn finish(mut self, filter: &KeyFilter) -> Vec<Mistake> {
        let of_namespace = |(key, moment): &(Bytes, _)| {
            let (prefix, name) = split_namespace_key(key)?;
            let filter = KeyFilter { keys: Keys::prefix(prefix), namespace: Some(name.to_owned()) };
            let description = format!("the deletion of the namespace {}", name.escape_debug());
            Some(Mistake { description, moment: *moment, filter })
        };
        if !self.namespaces.is_empty() {
            return self.namespaces.iter().filter_map(of_namespace).collect();
        }
        self.close();
        let of_deletes =
            |it: Deletes| narrowed(format!("the delete of {} keys", it.keys), it, filter);
        let largest = Vec::from_iter(self.largest.into_iter().flatten().map(of_deletes));
        let last = self.last.map(|it| narrowed("the last change".to_owned(), it, filter));
        if largest.is_empty() { Vec::from_iter(last) } else { largest }
    }
}

fn narrowed(description: String, changed: Deletes, filter: &KeyFilter) -> Mistake {
    let keys = match &filter.keys {
        _ if changed.keys == 1 => Keys::Key(changed.prefix),
        Keys::Prefix(_) => Keys::Prefix(changed.prefix),
        keys => keys.clone(),
    };
    let filter = KeyFilter { keys, namespace: filter.namespace.clone() };
    Mistake { description, moment: Some(changed.first), filter }
}
