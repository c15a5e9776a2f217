//! The store as records: what a snapshot says. The same state gives the same records, whichever
//! server wrote them, and the last one has a digest of all that the others said.
//!
//! The snapshot of a server includes the history, because the result of a later command can depend
//! on it.
//!
//! ```text
//! a record is a kind byte and a body in postcard:
//!   0 head      version, limits, applied, revision, highest start of a forgotten session
//!   1 key       key, value, create revision, mod revision, version        by ascending key
//!   2 session   id, acked below, last used, cached replies                         by ascending id
//!   3 end       number of keys, number of sessions, digest of the whole store
//! ```
//!
//! That is version 1, which a store writes until its feature level is raised. Version 2 adds:
//!
//! ```text
//!   0 head       ..., oldest readable revision, oldest revision whose changes are kept
//!   1 key        ..., the place in the history of the change that wrote it: from 1, 0 if compacted
//!   4 tombstone  like a key, with version 0                    after all keys, by ascending key
//!   5 older      value, the three numbers, place: the version before that of the last record
//!   6 minute     first revision, minute since 1970
//!   2 session    its replies are `Applied`, not `Reply`
//! ```
//!
//! Version 3 adds:
//!
//! ```text
//!   7 lease      log index of the grant, id, TTL, origin            before all keys, oldest first
//!   1, 5         ..., the id of the version's lease, if it has one
//! ```
//!
//! Version 4 adds:
//!
//! ```text
//!   8 clock        the lease clock, unless it is 0                             after all leases
//!   9 checkpoint   log index of the grant, id, end of the TTL on that clock    oldest lease first
//!  10 compaction   the revision of a strict compaction that removed nothing  after all minutes
//!  11 client URLs  server id, incarnation, its URLs              before all sessions, ascending
//!  12 auth         whether it is enabled, number of changes     after all URLs, unless that is 0
//!  13 role         name, permissions                                                 by name
//!  14 user         name, id, password hash, roles, digests of tokens                 by name
//!  15 session      like 2 with auth errors, then its owner    if it has an owner or such an error
//!  16 attributes   like 11 with name and peer scheme     instead of 11, if there is no short form
//! ```
//!
//! Version 5 adds:
//!
//! ```text
//!  17 upload       id, offset, piece, minute since which it is idle   after all users, in order
//!  18 alarm        kind, member                                       after all uploads, ascending
//! ```
//!
//! Version 6 is a checkpoint. It occurs only in a data directory, depends on where its server keeps
//! values, and has a digest that covers their checksums instead of their bytes. It adds:
//!
//! ```text
//!  19 files        the size of the header of each value file                       after the head
//!  20 reference    file, offset, size, length, checksum    before a 1 or 5 whose value it replaces
//! ```
//!
//! Versions 7 and 8 are versions 5 and 6 at feature level 5. They add:
//!
//! ```text
//!  21 quota        prefix, limits, mode, what the prefix uses          after all alarms, by prefix
//! ```
//!
//! A continuous backup reads the head of a state, and stores the rest unread. For a program of a
//! lower level, a head of version 5 precedes the real one, which replaces it.
//!
//! Versions 9 and 10 are versions 7 and 8 at feature level 6. They add:
//!
//! ```text
//!  22 user         like 14, then the digests of its private tokens    instead of 14, if it has any
//! ```
//!
//! Versions 1 to 8 are released. A new kind of record needs a new version and a new feature level,
//! because released servers reject a snapshot with an unknown kind.

mod history;
mod import;
mod load;
mod versions;

use std::borrow::Cow;

use arrayvec::ArrayVec;
use bytes::BytesMut;
use serde::{Deserialize, Serialize};

pub use self::import::ImportedState;
pub use self::load::SnapshotSummary;
pub(crate) use self::load::{SnapshotCounter, SnapshotLoader};
use super::digest::Coverage;
use super::history::History;
use super::record::{LoadedRecord, Record};
use super::reply::{EntryRef, KeyState, Revision};
use super::session::SessionRecord;
use super::value::LoadError;
use super::{Applied, FeatureLevel, LeaseId, PREFETCHED_MAX, SessionLimits, Store, StoreLimits};
use crate::store::codec::{self, DecodeError};
use crate::store::command::SessionId;
use crate::value_files::{CheckpointFiles, Reference};

// The version of the records follows from the feature level.
const BASE_VERSION: u16 = 1;
const HISTORY_VERSION: u16 = 2;
const LEASES_VERSION: u16 = 3;
const CHECKPOINTS_VERSION: u16 = 4;
const LARGE_VERSION: u16 = 5;
const FILES_VERSION: u16 = 6;
const PURGE_VERSION: u16 = 7;
const PURGE_FILES_VERSION: u16 = 8;
const FENCES_VERSION: u16 = 9;
const FENCES_FILES_VERSION: u16 = 10;

/// No record is longer: the largest value there may be, or a session with all its replies.
pub const RECORD_BYTES_MAX: u32 = 48 << 20;

const HEAD: u8 = 0;
const KEY: u8 = 1;
const SESSION: u8 = 2;
const END: u8 = 3;
const TOMBSTONE: u8 = 4;
const OLDER: u8 = 5;
const MINUTE: u8 = 6;
const LEASE: u8 = 7;
const LEASE_CLOCK: u8 = 8;
const CHECKPOINT: u8 = 9;
const EMPTY_COMPACTION: u8 = 10;
const CLIENT_URLS: u8 = 11;
const AUTH: u8 = 12;
const ROLE: u8 = 13;
const USER: u8 = 14;
const OWNED_SESSION: u8 = 15;
const ATTRIBUTES: u8 = 16;
const UPLOAD: u8 = 17;
const ALARM: u8 = 18;
const FILES: u8 = 19;
const REFERENCE: u8 = 20;
const QUOTA: u8 = 21;
const USER_WITH_PRIVATE_TOKENS: u8 = 22;

#[derive(Serialize, Deserialize)]
struct Head {
    version: u16,
    live_bytes_max: u64,
    session_window_max: u64,
    sessions_max: u64,
    session_bytes_max: u64,
    applied: u64,
    revision: Revision,
    evicted_start_max: Option<u64>,
}

#[derive(Serialize, Deserialize)]
struct Key<'a> {
    #[serde(borrow, with = "codec::raw")]
    key: &'a [u8],
    #[serde(borrow, with = "codec::raw")]
    value: &'a [u8],
    state: KeyState,
}

#[derive(Serialize, Deserialize)]
struct Older<'a> {
    #[serde(borrow, with = "codec::raw")]
    value: &'a [u8],
    state: KeyState,
    change: u64,
}

#[derive(Serialize, Deserialize)]
struct Session<R> {
    id: SessionId,
    acked_below: u64,
    last_used: u64,
    /// Sequence, digest of the request, reply.
    replies: Vec<(u64, u64, R)>,
}

#[derive(Serialize, Deserialize)]
struct End {
    keys: u64,
    sessions: u64,
    digest: u64,
}

/// Why records are no store.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// A record cannot be read.
    #[error(transparent)]
    Record(#[from] DecodeError),
    /// A newer build wrote it.
    #[error("unsupported store snapshot version {0}; use the newer kvctl that wrote it")]
    Version(u16),
    /// The records are not those of one store, in their order.
    #[error("invalid store snapshot: {0}")]
    Contradiction(&'static str),
}

impl Store {
    /// Passes every record to `sink`, in order and each in one piece. It waits for stored values,
    /// except those in `files`.
    pub(crate) fn load_records<E>(
        &self,
        files: Option<References<'_>>,
        sink: impl FnMut(&[u8]) -> Result<(), E>,
        not_loaded: fn(LoadError) -> E,
    ) -> Result<(), E> {
        let mut out = RecordWriter { record: BytesMut::new(), sink };
        let values = (files, not_loaded);
        let history = self.keyspace.history();
        let coverage = if files.is_some() { Coverage::Checksums } else { Coverage::Values };
        // The keys are digested as they are written, so that their values are loaded only once.
        let mut digest = self.digest_before_keys(self.keyspace.len());
        let mut digest_key =
            |record: &Record| record.digest(&mut digest, coverage).map_err(not_loaded);
        if let Some(history) = history {
            let version = match self.level {
                FeatureLevel::HISTORY => HISTORY_VERSION,
                FeatureLevel::LEASES => LEASES_VERSION,
                FeatureLevel::ETCD => CHECKPOINTS_VERSION,
                FeatureLevel::LARGE if files.is_some() => FILES_VERSION,
                FeatureLevel::LARGE => LARGE_VERSION,
                FeatureLevel::PURGE if files.is_some() => PURGE_FILES_VERSION,
                FeatureLevel::PURGE => PURGE_VERSION,
                _ if files.is_some() => FENCES_FILES_VERSION,
                _ => FENCES_VERSION,
            };
            out.write(HEAD, &(self.head(version), history.start()))?;
            files.iter().try_for_each(|files| out.write(FILES, &files.header_sizes()))?;
            self.leases().granted_after(None).try_for_each(|lease| out.write(LEASE, &lease))?;
            if self.leases().clock_ms() > 0 {
                out.write(LEASE_CLOCK, &self.leases().clock_ms())?;
            }
            self.leases().checkpoints().try_for_each(|it| out.write(CHECKPOINT, &it))?;
            out.keys(KEY, self.keyspace.records().iter(), (history, values), digest_key)?;
            out.keys(TOMBSTONE, history.tombstones(), (history, values), |_| Ok(()))?;
            history.minutes().try_for_each(|minute| out.write(MINUTE, &minute))?;
            history.empty_compaction().iter().try_for_each(|it| out.write(EMPTY_COMPACTION, it))?;
            self.members.iter().try_for_each(|(member, it)| match it.short_form() {
                Some(urls) => out.write(CLIENT_URLS, &(member, urls)),
                None => out.write(ATTRIBUTES, &(member, it)),
            })?;
            self.auth.head().iter().try_for_each(|head| out.write(AUTH, head))?;
            self.auth.roles().try_for_each(|role| out.write(ROLE, &role))?;
            self.auth.users().try_for_each(|user| match user.private_tokens.is_empty() {
                true => out.write(USER, user),
                false => out.write(USER_WITH_PRIVATE_TOKENS, &(user, &user.private_tokens)),
            })?;
            self.uploads.records().try_for_each(|record| out.write(UPLOAD, &record))?;
            self.alarms.iter().try_for_each(|alarm| out.write(ALARM, &alarm))?;
            self.quotas().iter().try_for_each(|quota| out.write(QUOTA, quota))?;
        } else {
            out.write(HEAD, &self.head(BASE_VERSION))?;
            for record in self.keyspace.records().iter() {
                let record = record.load().map_err(not_loaded)?;
                digest_key(&record)?;
                let EntryRef { key, value, state, .. } = record.entry();
                out.write(KEY, &Key { key, value, state })?;
            }
        }
        self.sessions.records().try_for_each(|session| out.session(session, history.is_some()))?;
        let (keys, sessions) = (self.keyspace.len(), self.sessions.len());
        let digest = self.digest_after_keys(digest, coverage).map_err(not_loaded)?;
        out.write(END, &End { keys, sessions, digest })
    }

    /// The record that must precede all others for a continuous backup of this level, if any.
    #[cfg(feature = "server")]
    pub(crate) fn head_for_backup(&self, level: FeatureLevel) -> Option<BytesMut> {
        let history = self.keyspace.history().filter(|_| level < self.level)?;
        let mut record = BytesMut::new();
        codec::append(&mut record, &(HEAD, (self.head(LARGE_VERSION), history.start())));
        Some(record)
    }

    fn head(&self, version: u16) -> Head {
        let StoreLimits { live_bytes_max, sessions } = self.limits;
        let SessionLimits { session_window_max, sessions_max, session_bytes_max } = sessions;
        Head {
            version,
            live_bytes_max,
            session_window_max,
            sessions_max,
            session_bytes_max,
            applied: self.applied,
            revision: self.revision(),
            evicted_start_max: self.sessions.evicted_start_max(),
        }
    }
}

/// The values that a checkpoint refers to instead of containing them.
#[derive(Clone, Copy)]
pub(crate) enum References<'a> {
    /// Those in these files.
    Files(&'a CheckpointFiles),
    /// The large ones up to this revision, which the reader finds in a catalog of its own files.
    /// Such a checkpoint is only sent, and never stored.
    Through(Revision),
}

impl<'a> References<'a> {
    fn header_sizes(self) -> &'a [u32] {
        if let References::Files(files) = self { files.header_sizes() } else { &[] }
    }

    fn of(self, record: &Record) -> Option<Reference> {
        let value = record.stored()?;
        match self {
            References::Files(files) => files.reference(value),
            References::Through(revision) => (record.state().mod_revision <= revision)
                .then(|| Reference::unplaced(value.length(), value.checksum())),
        }
    }
}

/// The values that a checkpoint refers to, and the error for a value that cannot be loaded.
type Values<'a, E> = (Option<References<'a>>, fn(LoadError) -> E);

/// A record whose value is still stored was preceded by a reference.
fn shown(record: &Record) -> EntryRef<'_> {
    record.inline_entry().unwrap_or_else(|| record.without_value())
}

/// Encodes records, and hands them to a sink.
struct RecordWriter<S> {
    record: BytesMut,
    sink: S,
}

impl<E, S: FnMut(&[u8]) -> Result<(), E>> RecordWriter<S> {
    fn write(&mut self, kind: u8, body: &impl Serialize) -> Result<(), E> {
        self.record.clear();
        codec::append(&mut self.record, &(kind, body));
        (self.sink)(&self.record)
    }

    /// Writes a session in the oldest form that can hold it.
    fn session(&mut self, session: SessionRecord, has_history: bool) -> Result<(), E> {
        let SessionRecord { id, acked_below, last_used, replies, owner } = session;
        let replies = replies.into_iter().map(|it| (it.0, it.1, Applied::from_result(it.2)));
        let replies: Vec<_> = replies.collect();
        let applied = replies.iter().map(|it| Some((it.0, it.1, it.2.ok()?)));
        let (None, Some(replies)) = (owner, applied.collect::<Option<Vec<_>>>()) else {
            let session = Session { id, acked_below, last_used, replies };
            return self.write(OWNED_SESSION, &(session, owner));
        };
        if has_history {
            return self.write(SESSION, &Session { id, acked_below, last_used, replies });
        }
        let released = replies.iter().filter_map(|it| Some((it.0, it.1, it.2.reply()?)));
        let released: Vec<_> = released.collect();
        assert_eq!(released.len(), replies.len(), "replies to actions need the feature level");
        self.write(SESSION, &Session { id, acked_below, last_used, replies: released })
    }

    /// Writes a version of a key.
    fn version(&mut self, kind: u8, body: impl Serialize, lease: Option<LeaseId>) -> Result<(), E> {
        match lease {
            Some(lease) => self.write(kind, &(body, lease)),
            None => self.write(kind, &body),
        }
    }

    /// Writes keys with all their versions, and passes the newest of each to `on_newest`.
    fn keys<'a>(
        &mut self,
        kind: u8,
        mut keys: impl Iterator<Item = &'a Record>,
        (history, values): (&'a History, Values<'_, E>),
        mut on_newest: impl FnMut(&Record) -> Result<(), E>,
    ) -> Result<(), E> {
        loop {
            let portion: ArrayVec<_, PREFETCHED_MAX> = keys.by_ref().take(PREFETCHED_MAX).collect();
            if portion.is_empty() {
                return Ok(());
            }
            history.prefetch_versions(portion.clone());
            if values.0.is_none() {
                portion.iter().for_each(|newest| newest.read_ahead());
            }
            for newest in portion {
                let loaded = self.refer_or_load(newest, values)?;
                on_newest(&loaded)?;
                self.versions(kind, &loaded, history, values)?;
            }
        }
    }

    /// Writes a reference to the value of a record, or else returns the record with its value.
    fn refer_or_load<'r>(
        &mut self,
        record: &'r Record,
        (files, not_loaded): Values<'_, E>,
    ) -> Result<Cow<'r, Record>, E> {
        match files.and_then(|files| files.of(record)) {
            Some(reference) => self.write(REFERENCE, &reference).map(|()| Cow::Borrowed(record)),
            None => record.load().map(LoadedRecord::into_record).map_err(not_loaded),
        }
    }

    /// Writes all versions of a key, the newest first. That one is loaded, or has its reference.
    fn versions(
        &mut self,
        kind: u8,
        newest: &Record,
        history: &History,
        values: Values<'_, E>,
    ) -> Result<(), E> {
        let EntryRef { key, value, state, lease } = shown(newest);
        self.version(kind, (Key { key, value, state }, history.kept_ordinal(newest)), lease)?;
        let mut version = newest;
        while let Some(older) = history.version_before(version) {
            let loaded = self.refer_or_load(older, values)?;
            let EntryRef { value, state, lease, .. } = shown(&loaded);
            let change = history.kept_ordinal(older);
            self.version(OLDER, Older { value, state, change }, lease)?;
            version = older;
        }
        Ok(())
    }
}

impl Store {
    /// What all records take with their lengths, in bytes, or somewhat more.
    pub(crate) fn records_bytes_max(&self) -> u64 {
        // Of a key: the record's length and kind, the lengths of key and value, and three numbers
        // of which none is above the revision.
        let revision_bytes = u64::from((64 - self.revision().0.leading_zeros()) / 7 + 1);
        let key_bytes = 4 + 1 + 3 + 4 + 3 * revision_bytes;
        let keys = self.keyspace.len().saturating_mul(key_bytes);
        // Sessions and changes take less than in memory. With a history, a key has one byte more.
        let history = self.keyspace.history().map_or(0, |history| {
            let minutes = history.minutes().len() as u64 * MINUTE_BYTES_MAX;
            let size = history.size();
            size.bytes - size.changes * CHANGE_SAVED_BYTES + minutes + self.keyspace.len()
        });
        let leases = self.leases();
        let checkpoints = leases.checkpoints().len() as u64 * CHECKPOINT_BYTES_MAX;
        let leases = leases.count() * LEASE_BYTES_MAX + leases.key_count() * LEASE_ID_BYTES_MAX;
        let other = self.members.records_bytes_max()
            + self.auth.records_bytes_max()
            + self.uploads.records_bytes_max()
            + self.alarms.records_bytes_max()
            + self.keyspace.quotas.records_bytes_max();
        [keys, history, leases, checkpoints, other, self.size().live_bytes, self.sessions.bytes()]
            .into_iter()
            .fold(HEAD_AND_END_BYTES_MAX, u64::saturating_add)
    }
}

/// A change takes at least so much less in a snapshot than in memory, where the pointers to its two
/// versions alone take more.
const CHANGE_SAVED_BYTES: u64 = 24;

/// What the record of a minute takes, with its length.
const MINUTE_BYTES_MAX: u64 = 20;

/// What the record of a lease takes, with its length, and what its id adds to that of a key.
const LEASE_BYTES_MAX: u64 = 32;
const LEASE_ID_BYTES_MAX: u64 = 10;

/// The size of a checkpoint record, with its length.
const CHECKPOINT_BYTES_MAX: u64 = 35;

/// What the first and the last record and the lease clock take, with their lengths.
const HEAD_AND_END_BYTES_MAX: u64 = 256;
