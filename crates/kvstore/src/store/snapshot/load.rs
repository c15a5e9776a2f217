//! Reads the records of a snapshot: to count them, or to make a store of them.

use std::sync::Arc;

use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::history::HistoryLoader;
use super::versions::VersionLoader;
use super::{
    ALARM, ATTRIBUTES, AUTH, BASE_VERSION, CHECKPOINT, CHECKPOINTS_VERSION, CLIENT_URLS,
    EMPTY_COMPACTION, END, End, FENCES_FILES_VERSION, FENCES_VERSION, FILES, FILES_VERSION, HEAD,
    HISTORY_VERSION, Head, KEY, Key, LARGE_VERSION, LEASE, LEASE_CLOCK, LEASES_VERSION, MINUTE,
    OLDER, OWNED_SESSION, Older, PURGE_FILES_VERSION, PURGE_VERSION, QUOTA, REFERENCE, ROLE,
    RestoreError, SESSION, Session, TOMBSTONE, UPLOAD, USER, USER_WITH_PRIVATE_TOKENS,
};
use crate::store::auth::{AuthError, Permission, User};
use crate::store::codec::{self, DecodeError};
use crate::store::digest::Coverage;
use crate::store::history::{History, HistoryStart};
use crate::store::keyspace::Keyspace;
use crate::store::prefix_quota::QuotaStatus;
use crate::store::session::SessionRecord;
use crate::store::tree::Records;
use crate::store::upload::UploadRecord;
use crate::store::{
    Alarm, Applied, EntryRef, FeatureLevel, Grant, KeyState, LeaseId, LeaseRecord,
    MemberAttributes, MemberKey, Revision, SessionLimits, Store, StoreLimits, UrlList,
};
use crate::value_files::{Reference, RestoredFiles};

/// What a snapshot of a store has in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotSummary {
    /// The last entry that the store has applied.
    pub applied: u64,
    /// The revision of the store.
    pub revision: Revision,
    /// How many keys it has.
    pub keys: u64,
    /// How many sessions it remembers.
    pub sessions: u64,
    /// The feature level that a program needs to read it.
    pub level: FeatureLevel,
}

/// A record that stands where it may.
enum Parsed<'a> {
    Head(Store),
    Files(Vec<u32>),
    Reference(Reference),
    /// A live key or a tombstone, and the change that wrote it.
    Key(EntryRef<'a>, u64),
    Older(Older<'a>, Option<LeaseId>),
    Lease(LeaseRecord),
    LeaseClock(u64),
    Checkpoint(Grant, u64),
    Minute(Revision, u32),
    EmptyCompaction(Revision),
    Attributes(MemberKey, MemberAttributes),
    Auth(AuthRecord),
    Upload(UploadRecord),
    Alarm(Alarm),
    Quota(QuotaStatus),
    Session(SessionRecord),
    End(End),
}

enum AuthRecord {
    Head((bool, u64)),
    Role(String, Vec<Permission>),
    User(User),
}

/// Goes through records and counts them: their order and their numbers must be right. It keeps
/// nothing of what they say.
#[derive(Debug, Default)]
pub(crate) struct SnapshotCounter {
    summary: Option<SnapshotSummary>,
    /// The kind of the last key, live or tombstone, and the key.
    last_key: (u8, Vec<u8>),
    is_complete: bool,
    /// The last record was a head of level 4, which one of a higher level may replace.
    is_head_replaceable: bool,
    /// The records must be those of a checkpoint. Otherwise they must not be.
    has_files: bool,
}

fn contradiction<T>(what: &'static str) -> Result<T, RestoreError> {
    Err(RestoreError::Contradiction(what))
}

impl SnapshotCounter {
    /// Takes the next record.
    pub(crate) fn take(&mut self, record: &[u8]) -> Result<(), RestoreError> {
        self.read(record).map(|_| ())
    }

    /// Takes the next record, and returns its key if it is that of a live one.
    pub(crate) fn take_key<'r>(
        &mut self,
        record: &'r [u8],
    ) -> Result<Option<EntryRef<'r>>, RestoreError> {
        let Parsed::Key(entry, _) = self.read(record)? else { return Ok(None) };
        Ok((entry.state.version > 0).then_some(entry))
    }

    fn read<'r>(&mut self, record: &'r [u8]) -> Result<Parsed<'r>, RestoreError> {
        let Some((&kind, body)) = record.split_first() else {
            return contradiction("a record has no kind");
        };
        if self.is_complete {
            return contradiction("a record follows the end record");
        }
        let level = self.level();
        let has_history = level >= FeatureLevel::HISTORY;
        let is_head_replaceable = std::mem::take(&mut self.is_head_replaceable);
        match (kind, &mut self.summary) {
            (HEAD, summary) if summary.is_none() || is_head_replaceable => self.read_head(body),
            (KEY | TOMBSTONE, Some(summary)) if kind == KEY || has_history => {
                let (key, change) = read_key(body, level)?;
                if key.state.mod_revision > summary.revision || summary.sessions > 0 {
                    return contradiction("a key is out of order or has a future revision");
                }
                check_version(kind, key.state, key.value, key.lease)?;
                let (last_kind, last_key) = &mut self.last_key;
                if (kind, key.key) <= (*last_kind, last_key) {
                    return contradiction("keys are not in ascending order");
                }
                summary.keys += u64::from(kind == KEY);
                *last_kind = kind;
                key.key.clone_into(last_key);
                Ok(Parsed::Key(key, change))
            }
            (OLDER, Some(_)) if has_history => {
                let (older, lease): (Older<'_>, _) = read_version("an older version", body, level)?;
                check_version(kind, older.state, older.value, lease)?;
                Ok(Parsed::Older(older, lease))
            }
            (LEASE, Some(_)) if level >= FeatureLevel::LEASES => {
                Ok(Parsed::Lease(codec::exact("a lease", body)?))
            }
            (MINUTE, Some(_)) if has_history => {
                let (from, minute) = codec::exact("a minute", body)?;
                Ok(Parsed::Minute(from, minute))
            }
            (SESSION | OWNED_SESSION, Some(summary))
                if kind == SESSION || level >= FeatureLevel::ETCD =>
            {
                let session = match has_history {
                    true if kind == OWNED_SESSION => read_owned_session(body)?,
                    true => read_session(body, |applied| applied)?,
                    false => read_session(body, Applied::Reply)?,
                };
                if session.last_used > summary.applied {
                    return contradiction("a session was last used at a future index");
                }
                summary.sessions += 1;
                Ok(Parsed::Session(session))
            }
            (END, Some(summary)) => {
                let end: End = codec::exact("the end record", body)?;
                if (end.keys, end.sessions) != (summary.keys, summary.sessions) {
                    return contradiction("keys or sessions are missing");
                }
                self.is_complete = true;
                Ok(Parsed::End(end))
            }
            (QUOTA, Some(_)) if level >= FeatureLevel::PURGE => read_quota(body),
            (USER_WITH_PRIVATE_TOKENS, Some(_)) if level >= FeatureLevel::FENCES => read_user(body),
            (_, Some(_)) if self.has_files => read_version_6_record(kind, body),
            (_, Some(_)) if level >= FeatureLevel::LARGE => read_version_5_record(kind, body),
            (_, Some(_)) if level >= FeatureLevel::ETCD => read_version_4_record(kind, body),
            _ => contradiction("unexpected record kind"),
        }
    }

    fn read_head(&mut self, body: &[u8]) -> Result<Parsed<'static>, RestoreError> {
        let store = from_head(body, self.has_files)?;
        let (applied, revision, level) = (store.applied, store.revision(), store.level);
        if self.summary.is_some_and(|first| first.level >= level || first.applied != applied) {
            return contradiction("the header is repeated");
        }
        self.summary = Some(SnapshotSummary { applied, revision, keys: 0, sessions: 0, level });
        self.is_head_replaceable = level == FeatureLevel::LARGE && !self.has_files;
        Ok(Parsed::Head(store))
    }

    /// The feature level that the first record has named.
    pub(crate) fn level(&self) -> FeatureLevel {
        self.summary.map_or(FeatureLevel::BASE, |summary| summary.level)
    }

    /// The revision that the first record has named.
    pub(crate) fn revision(&self) -> Option<Revision> {
        self.summary.map(|summary| summary.revision)
    }

    /// What there is, once the last record was taken.
    pub(crate) fn finish(self) -> Result<SnapshotSummary, RestoreError> {
        let summary = self.summary.filter(|_| self.is_complete);
        summary.ok_or(RestoreError::Contradiction("the end record is missing"))
    }
}

fn read_quota(body: &[u8]) -> Result<Parsed<'_>, RestoreError> {
    Ok(Parsed::Quota(codec::exact("a quota", body)?))
}

fn read_user(body: &[u8]) -> Result<Parsed<'_>, RestoreError> {
    let (mut user, private_tokens): (User, _) = codec::exact("a user", body)?;
    user.private_tokens = private_tokens;
    Ok(Parsed::Auth(AuthRecord::User(user)))
}

/// Reads one of the records that versions 4 to 6 add.
fn read_version_6_record(kind: u8, body: &[u8]) -> Result<Parsed<'static>, RestoreError> {
    match kind {
        REFERENCE => Ok(Parsed::Reference(codec::exact("a reference", body)?)),
        FILES => Ok(Parsed::Files(codec::exact("the list of files", body)?)),
        _ => read_version_5_record(kind, body),
    }
}

/// Reads one of the records that versions 4 and 5 add.
fn read_version_5_record(kind: u8, body: &[u8]) -> Result<Parsed<'static>, RestoreError> {
    match kind {
        UPLOAD => Ok(Parsed::Upload(codec::exact("an upload", body)?)),
        ALARM => Ok(Parsed::Alarm(codec::exact("an alarm", body)?)),
        _ => read_version_4_record(kind, body),
    }
}

/// Reads one of the records that version 4 adds.
fn read_version_4_record(kind: u8, body: &[u8]) -> Result<Parsed<'static>, RestoreError> {
    Ok(match kind {
        LEASE_CLOCK => Parsed::LeaseClock(codec::exact("the lease clock", body)?),
        CHECKPOINT => {
            let (grant, end_ms) = codec::exact("a lease checkpoint", body)?;
            Parsed::Checkpoint(grant, end_ms)
        }
        EMPTY_COMPACTION => Parsed::EmptyCompaction(codec::exact("a compaction", body)?),
        CLIENT_URLS => {
            let (member, urls): (_, UrlList) = codec::exact("client URLs", body)?;
            Parsed::Attributes(member, urls.into())
        }
        ATTRIBUTES => {
            let (member, attributes) = codec::exact("member attributes", body)?;
            Parsed::Attributes(member, attributes)
        }
        AUTH => Parsed::Auth(AuthRecord::Head(codec::exact("the state of auth", body)?)),
        ROLE => {
            let (name, permissions) = codec::exact("a role", body)?;
            Parsed::Auth(AuthRecord::Role(name, permissions))
        }
        USER => Parsed::Auth(AuthRecord::User(codec::exact("a user", body)?)),
        _ => return contradiction("unexpected record kind"),
    })
}

/// A live key or a tombstone, and the change that wrote it.
fn read_key(body: &[u8], level: FeatureLevel) -> Result<(EntryRef<'_>, u64), DecodeError> {
    let ((Key { key, value, state }, change), lease) = match level >= FeatureLevel::HISTORY {
        true => read_version("a key", body, level)?,
        false => ((codec::exact("a key", body)?, 0), None),
    };
    Ok((EntryRef { key, value, state, lease }, change))
}

/// A version of a key, and the lease behind it if there is one.
fn read_version<'r, T: Deserialize<'r>>(
    what: &'static str,
    body: &'r [u8],
    level: FeatureLevel,
) -> Result<(T, Option<LeaseId>), DecodeError> {
    if level < FeatureLevel::LEASES {
        return Ok((codec::exact(what, body)?, None));
    }
    match codec::take(what, body)? {
        (version, []) => Ok((version, None)),
        (version, lease) => Ok((version, Some(codec::exact(what, lease)?))),
    }
}

/// Whether a record of this kind can have these numbers.
fn check_version(
    kind: u8,
    state: KeyState,
    value: &[u8],
    lease: Option<LeaseId>,
) -> Result<(), RestoreError> {
    let is_tombstone =
        (state.create_revision.0, state.version, value.len(), lease) == (0, 0, 0, None);
    match kind != TOMBSTONE && state.is_possible() || kind != KEY && is_tombstone {
        true => Ok(()),
        false => contradiction("a key has an impossible version or revision"),
    }
}

fn read_session<R: DeserializeOwned>(
    body: &[u8],
    applied: fn(R) -> Applied,
) -> Result<SessionRecord, DecodeError> {
    let Session { id, acked_below, last_used, replies } = codec::exact("a session", body)?;
    let replies = replies
        .into_iter()
        .map(|(sequence, digest, it)| (sequence, digest, applied(it).into_result()));
    Ok(SessionRecord { id, acked_below, last_used, replies: replies.collect(), owner: None })
}

fn read_owned_session(body: &[u8]) -> Result<SessionRecord, DecodeError> {
    let (Session { id, acked_below, last_used, replies }, owner) = codec::exact("a session", body)?;
    let replies =
        replies.into_iter().map(|(sequence, digest, it): (_, _, Result<_, AuthError>)| {
            (sequence, digest, it.map_err(Into::into).and_then(Applied::into_result))
        });
    Ok(SessionRecord { id, acked_below, last_used, replies: replies.collect(), owner })
}

fn restore_auth(store: &mut Store, record: AuthRecord) {
    let auth = Arc::make_mut(&mut store.auth);
    match record {
        AuthRecord::Head(head) => auth.restore_head(head),
        AuthRecord::Role(name, permissions) => auth.insert_role(&name, permissions),
        AuthRecord::User(user) => auth.insert_user(user),
    }
}

/// A store in the making, out of records.
#[derive(Debug, Default)]
pub(crate) struct SnapshotLoader {
    counter: SnapshotCounter,
    /// None before the first record, and after one that was refused.
    store: Option<Store>,
    /// Keys that the store has not got yet. It takes as many at a time as one of its leaves holds.
    keys: Records,
    history: HistoryLoader,
    versions: VersionLoader,
}

impl SnapshotLoader {
    /// Makes a store that keeps its large values in these files.
    pub(crate) fn with_files(files: RestoredFiles) -> SnapshotLoader {
        SnapshotLoader {
            counter: SnapshotCounter { has_files: !files.is_empty(), ..SnapshotCounter::default() },
            versions: VersionLoader { files: Some(files), reference: None },
            ..SnapshotLoader::default()
        }
    }

    /// Takes the next record. After one that was refused there is no store to be had.
    pub(crate) fn take(&mut self, record: &[u8]) -> Result<(), RestoreError> {
        let taken = self.counter.read(record).and_then(|parsed| {
            self.note_value_size(&parsed);
            self.add(parsed)
        });
        self.versions.flush_if_due(self.counter.level());
        taken.inspect_err(|_| self.store = None)
    }

    fn note_value_size(&mut self, parsed: &Parsed<'_>) {
        let bytes = match parsed {
            Parsed::Key(entry, _) => entry.value.len() as u64,
            Parsed::Reference(reference) => reference.length().into(),
            Parsed::Upload(record) => record.part.value_bytes_max(),
            _ => return,
        };
        if let Some(store) = &mut self.store {
            store.large_value_bytes_max = store.large_value_bytes_max.max(bytes);
        }
    }

    fn add(&mut self, parsed: Parsed<'_>) -> Result<(), RestoreError> {
        let Some(store) = self.store.as_mut().filter(|_| !matches!(parsed, Parsed::Head(_))) else {
            let Parsed::Head(mut store) = parsed else {
                return contradiction("an earlier record was rejected");
            };
            store.keyspace.files = self.versions.files.as_ref().map(|it| Arc::clone(it.values()));
            self.store = Some(store);
            return Ok(());
        };
        let keyspace = &mut store.keyspace;
        match (parsed, keyspace.history().map(History::start)) {
            (Parsed::Lease(lease), _) => {
                if lease.grant.index > store.applied || !keyspace.leases_mut().insert(lease) {
                    return contradiction("a lease is duplicated or was granted at a future index");
                }
            }
            (Parsed::LeaseClock(clock_ms), _) => keyspace.leases_mut().advance_clock(clock_ms),
            (Parsed::Checkpoint(grant, end_ms), _) => {
                if !keyspace.leases_mut().set_checkpoint(grant, end_ms) {
                    return contradiction("a checkpoint belongs to no lease");
                }
            }
            (Parsed::Key(entry, change), _) => return self.add_key(entry, change),
            (Parsed::Older(older, lease), Some(start)) => {
                self.history.take_older(older, lease, start, &mut self.versions)?;
            }
            (Parsed::Reference(reference), _) => self.versions.reference = Some(reference),
            (Parsed::Files(header_sizes), _) => {
                if !self.versions.files.as_mut().is_some_and(|files| files.open(&header_sizes)) {
                    return contradiction("the value files differ from the attachments");
                }
            }
            (Parsed::Minute(from, minute), _) => keyspace.mark_minute(from, minute),
            (Parsed::EmptyCompaction(revision), _) => {
                if let Some(history) = keyspace.history_mut() {
                    history.note_empty_compaction(revision);
                }
            }
            (Parsed::Attributes(member, attributes), _) => store.members.set(&member, attributes),
            (Parsed::Auth(record), _) => restore_auth(store, record),
            (Parsed::Upload(record), _) => store.uploads.restore(&record),
            (Parsed::Alarm(alarm), _) => store.alarms.raise(alarm),
            (Parsed::Quota(quota), _) => keyspace.quotas.insert(quota),
            (Parsed::Session(session), _) => {
                if !store.sessions.restore(session) {
                    return contradiction("a session is duplicated");
                }
            }
            (Parsed::End(end), _) => {
                keyspace.restore(std::mem::take(&mut self.keys));
                if !keyspace.has_correct_quotas() {
                    return contradiction("a quota differs from the keys of its prefix");
                }
                if let Some(history) = keyspace.history_mut() {
                    std::mem::take(&mut self.history).finish(history)?;
                    if store.level >= FeatureLevel::PURGE {
                        history.detect_dropped();
                    }
                }
                let coverage =
                    if self.counter.has_files { Coverage::Checksums } else { Coverage::Values };
                let digest =
                    store.digest(coverage).map_err(|it| DecodeError::malformed("a value", it))?;
                if end.digest != digest {
                    return contradiction("digest mismatch");
                }
            }
            (Parsed::Head(_) | Parsed::Older(..), _) => contradiction("unexpected record kind")?,
        }
        Ok(())
    }

    fn add_key(&mut self, entry: EntryRef<'_>, change: u64) -> Result<(), RestoreError> {
        let Some(Store { keyspace, .. }) = &mut self.store else { return Ok(()) };
        let (EntryRef { key, lease, .. }, start) = (entry, keyspace.history().map(History::start));
        if let Some(id) = lease {
            if keyspace.leases().get(id).is_none() || key.is_empty() {
                return contradiction("a key is attached to an invalid lease");
            }
            keyspace.leases_mut().move_key(key, None, lease);
        }
        let record = self.versions.record(entry, change)?;
        start.map_or(Ok(()), |start| self.history.take(&record, start))?;
        if self.keys.is_full() || record.is_tombstone() {
            keyspace.restore(std::mem::take(&mut self.keys));
        }
        if !record.is_tombstone() {
            self.keys.push(record);
        } else if keyspace.get(key).is_some() {
            return contradiction("a key is both present and deleted");
        } else if let Some(history) = keyspace.history_mut() {
            history.restore_tombstone(record);
        }
        Ok(())
    }

    /// The store, once its last record was taken.
    pub(crate) fn finish(self) -> Result<Store, RestoreError> {
        self.counter.finish()?;
        self.store.ok_or(RestoreError::Contradiction("a record was rejected"))
    }
}

fn from_head(body: &[u8], has_files: bool) -> Result<Store, RestoreError> {
    let version = codec::take("the header", body)?.0;
    let (head, start): (Head, Option<HistoryStart>) = match (version, has_files) {
        (BASE_VERSION, false) => (codec::exact("the header", body)?, None),
        (HISTORY_VERSION..=LARGE_VERSION | PURGE_VERSION | FENCES_VERSION, false)
        | (FILES_VERSION | PURGE_FILES_VERSION | FENCES_FILES_VERSION, true) => {
            codec::exact("the header", body).map(|(head, it)| (head, Some(it)))?
        }
        _ => return Err(RestoreError::Version(version)),
    };
    // Before `SkipTo` existed, an entry raised the revision by one at most. A session starts below
    // its first entry.
    if version < FENCES_VERSION && head.revision.0 > head.applied
        || head.evicted_start_max > Some(head.applied)
    {
        return contradiction("the header has counters that exceed the last applied index");
    }
    let limits = StoreLimits {
        live_bytes_max: head.live_bytes_max,
        sessions: SessionLimits {
            session_window_max: head.session_window_max,
            sessions_max: head.sessions_max,
            session_bytes_max: head.session_bytes_max,
        },
    };
    let mut store = Store::new(limits);
    store.applied = head.applied;
    store.keyspace = Keyspace::empty(head.revision);
    store.sessions.restore_evicted(head.evicted_start_max);
    if let Some(start @ HistoryStart { compacted, .. }) = start {
        let possible = [HistoryStart::at(compacted), HistoryStart::after(compacted)];
        if compacted > head.revision || !possible.contains(&start) {
            return contradiction("the start of the history is invalid");
        }
        store.level = match head.version {
            HISTORY_VERSION => FeatureLevel::HISTORY,
            LEASES_VERSION => FeatureLevel::LEASES,
            CHECKPOINTS_VERSION => FeatureLevel::ETCD,
            LARGE_VERSION | FILES_VERSION => FeatureLevel::LARGE,
            PURGE_VERSION | PURGE_FILES_VERSION => FeatureLevel::PURGE,
            _ => FeatureLevel::FENCES,
        };
        store.keyspace.begin_history(start);
    }
    Ok(store)
}
