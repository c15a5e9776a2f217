//! Reads the buckets of etcd's database into the state of a new cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::sync::Arc;

use etcdfile::bolt::{Bucket, BucketEntry, Database, Error, corrupt};
use etcdfile::records;
use kvstore::config::format_size as size;
use kvstore::escape::visible_short;
use kvstore::store::auth::{ROLES_MAX, ROOT, USERS_MAX};
use kvstore::store::prefix_quota::PrefixQuota;
use kvstore::store::{
    Alarm, AlarmKind, Conversion, ConversionError, EntryRef, HistoryImport, ImportedState,
    LEASES_MAX, LeaseId, Revision, Ttl,
};
use kvstore::value_files::ValueFiles;
use serde::Deserialize;

use super::auth;
use super::findings::{Findings, Kind};
use super::keys::{KeyIndex, decode_version, key_state, parse_revision};

/// The newest version of etcd whose buckets are known.
const VERSION_MAX: (u32, u32) = (3, 7);

/// The number of members that `inspect` shows, and the size of a member record that it decodes.
const MEMBERS_MAX: usize = 64;
const MEMBER_BYTES_MAX: usize = 64 << 10;

/// The quota of `kvctl etcd` without `--quota-backend-bytes`.
const DEFAULT_QUOTA_BYTES: u64 = 2 << 30;

/// A member of the etcd cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Member {
    /// Its ID in etcd.
    pub id: u64,
    /// It is empty until the member has started.
    pub name: String,
    #[serde(rename = "peerURLs")]
    /// The URLs at which the other members reach it.
    pub peer_urls: Vec<String>,
    #[serde(rename = "clientURLs")]
    /// The URLs that it advertises to clients.
    pub client_urls: Vec<String>,
    #[serde(rename = "isLearner")]
    /// Whether it lacks a vote.
    pub is_learner: bool,
}

/// Everything in an etcd database, except the values of its keys.
#[derive(Debug, Default)]
pub struct Contents {
    /// The leases, users and roles, and the revision.
    pub state: ImportedState,
    /// The current keys.
    pub keys: KeyIndex,
    /// What exceeds a limit, or is changed.
    pub findings: Findings,
    /// The last log entry that etcd had applied. etcd 3.4 does not store its term.
    pub index: Option<u64>,
    /// Its term.
    pub term: Option<u64>,
    /// The revision of the last compaction, even if that is unfinished.
    compacted: Option<Revision>,
    /// The version of the cluster, such as `3.7`.
    pub version: Option<String>,
    /// The records of the bucket `members`.
    pub members: Vec<Member>,
    /// The IDs in the bucket `members_removed`.
    pub(crate) removed: BTreeSet<u64>,
    pub(crate) alarms: BTreeSet<Alarm>,
}

/// Receives the entries of a bucket.
pub type Visit<'a> = &'a mut dyn FnMut(BucketEntry<'_>) -> Result<(), Error>;

/// The buckets of a database. Each is read at most once.
pub trait Tables {
    /// Whether the database has this bucket.
    fn has(&self, name: &str) -> bool;
    /// The highest key of a bucket that has not been read. It is empty if that is unknown.
    fn last_key(&self, _name: &str) -> Result<Vec<u8>, Error> {
        Ok(Vec::new())
    }
    /// Visits the entries of a bucket in ascending order. A missing bucket is empty.
    fn read(&mut self, name: &str, visit: Visit<'_>) -> Result<(), Error>;
}

/// The buckets of a database that no program is writing.
pub struct Buckets<'a> {
    database: Database<'a>,
    buckets: BTreeMap<Vec<u8>, Bucket>,
}

impl<'a> Buckets<'a> {
    /// Reads the list of buckets.
    pub fn new(mut database: Database<'a>) -> Result<Buckets<'a>, Error> {
        Ok(Buckets { buckets: database.buckets()?, database })
    }
}

impl Tables for Buckets<'_> {
    fn has(&self, name: &str) -> bool {
        self.buckets.contains_key(name.as_bytes())
    }

    fn last_key(&self, name: &str) -> Result<Vec<u8>, Error> {
        self.buckets.get(name.as_bytes()).map_or(Ok(Vec::new()), |it| self.database.last_key(it))
    }

    fn read(&mut self, name: &str, visit: Visit<'_>) -> Result<(), Error> {
        let bucket = self.buckets.remove(name.as_bytes());
        bucket.map_or(Ok(()), |bucket| self.database.for_each(bucket, visit))
    }
}

/// Why the history cannot be read into a store.
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    /// The database is corrupt, or cannot be read.
    #[error(transparent)]
    Database(#[from] Error),
    /// The store cannot take a version.
    #[error(transparent)]
    Conversion(#[from] ConversionError),
}

/// Whether kvctl knows everything that a cluster of this version, such as `3.6.0`, can contain.
pub(crate) fn is_known_version(version: &str) -> bool {
    version_numbers(version) <= Some(VERSION_MAX)
}

pub(crate) fn version_numbers(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version.split('.').map(|part| part.parse().unwrap_or(0));
    numbers.next().zip(numbers.next())
}

/// The last log entry that a database has applied.
pub(crate) fn applied_index(tables: &mut dyn Tables) -> Result<u64, Error> {
    let mut contents = Contents::default();
    tables.read("meta", &mut |entry| contents.add_meta(&entry))?;
    Ok(contents.index.unwrap_or(0))
}

fn version(record: &records::KeyValue) -> EntryRef<'_> {
    let (state, lease) = (key_state(record), LeaseId::new(record.lease));
    EntryRef { key: &record.key, value: &record.value, state, lease }
}

fn number(entry: &BucketEntry<'_>) -> Result<u64, Error> {
    let bytes = entry.value.try_into();
    bytes.map(u64::from_be_bytes).or_else(|_| corrupt(entry.offset, "invalid number"))
}

impl Contents {
    /// Returns `None` if the database is not etcd's. `on_read` gets the size of each key record.
    pub fn read(
        buckets: &mut dyn Tables,
        mut on_read: impl FnMut(u64),
    ) -> Result<Option<Contents>, Error> {
        let Some(mut contents) = Contents::read_without_keys(buckets)? else { return Ok(None) };
        let mut bytes = 0;
        contents.read_keys(buckets, |keys, _| {
            on_read(keys.version_bytes - std::mem::replace(&mut bytes, keys.version_bytes));
        })?;
        Ok(Some(contents))
    }

    /// Reads everything except the bucket `key`, which takes little time.
    pub(crate) fn read_without_keys(buckets: &mut dyn Tables) -> Result<Option<Contents>, Error> {
        let has_all = |names: &[&str]| names.iter().all(|name| buckets.has(name));
        if !has_all(&["key", "meta"]) {
            return Ok(None);
        }
        // etcd creates these at its first start. Without them, a restore would disable auth.
        if !has_all(&["lease", "auth", "authUsers", "authRoles"]) {
            return corrupt(0, "missing bucket of leases, users or roles");
        }
        let mut contents = Contents::default();
        buckets.read("meta", &mut |entry| contents.add_meta(&entry))?;
        buckets.read("lease", &mut |entry| contents.add_lease(&entry))?;
        buckets.read(records::Quota::BUCKET, &mut |entry| contents.add_quota(&entry))?;
        let Contents { state, findings, .. } = &mut contents;
        findings.check_count(Kind::LeaseCount, state.leases().count(), LEASES_MAX);
        // An invalid key is reported with its offset when the bucket is read.
        if let Ok((revision, _)) = parse_revision(&buckets.last_key("key")?, 0) {
            state.raise_revision(revision);
        }
        contents.read_auth(buckets)?;
        contents.read_cluster(buckets)?;
        Ok(Some(contents))
    }

    /// Indexes the keys. `on_version` gets each version, after the index that includes it.
    pub(crate) fn read_keys(
        &mut self,
        buckets: &mut dyn Tables,
        mut on_version: impl FnMut(&KeyIndex, EntryRef<'_>),
    ) -> Result<(), Error> {
        let Contents { state, keys, findings, compacted, .. } = self;
        buckets.read("key", &mut |entry| {
            if let Some(record) = decode_version(&entry, compacted.unwrap_or_default())? {
                keys.add(&entry, &record, state)?;
                on_version(keys, version(&record));
            }
            Ok(())
        })?;
        state.raise_revision(keys.revision);
        keys.check(findings);
        Ok(())
    }

    /// A store with the leases, users and roles, which is ready for the versions of the keys.
    pub(crate) fn begin_history(&self) -> HistoryImport {
        HistoryImport::new(self.state.clone(), self.compacted)
    }

    /// Reads the bucket `key` again, into a store with the history. `scratch` keeps its large
    /// values.
    pub fn read_history(
        &self,
        buckets: &mut dyn Tables,
        scratch: Arc<ValueFiles>,
    ) -> Result<Conversion, HistoryError> {
        let (mut import, mut result) = (self.begin_history().with_value_files(scratch), Ok(()));
        buckets.read("key", &mut |entry| {
            if result.is_ok()
                && let Some(record) = decode_version(&entry, self.state.revision())?
            {
                result = import.add(version(&record));
            }
            Ok(())
        })?;
        Ok(result.and_then(|()| import.finish())?)
    }

    /// Returns the configured or the default quota, if all versions together may exceed it.
    pub(crate) fn quota_exceeded_by_history(&self, configured: Option<u64>) -> Option<u64> {
        let quota = configured.unwrap_or(DEFAULT_QUOTA_BYTES);
        (self.keys.data_bytes() >= quota).then_some(quota)
    }

    /// Adds a warning and returns `false` if the keys fill the configured or the default quota.
    pub fn check_quota(&mut self, configured: Option<u64>) -> bool {
        let overhead = self.keys.count() * ImportedState::KEY_OVERHEAD_BYTES;
        let needed = self.keys.live_bytes() + overhead;
        let quota = configured.unwrap_or(DEFAULT_QUOTA_BYTES);
        if needed >= quota {
            let origin = if configured.is_some() { "the" } else { "kvctl etcd's default" };
            let detail =
                format!("the keys need {}, and {origin} quota is {}", size(needed), size(quota));
            self.findings.set(Kind::Quota, Some(detail));
        }
        needed < quota
    }

    fn add_meta(&mut self, entry: &BucketEntry<'_>) -> Result<(), Error> {
        match entry.key {
            // A compaction may have removed the last revision, if that was a delete.
            b"finishedCompactRev" | b"scheduledCompactRev" => {
                let (revision, _) = parse_revision(entry.value, entry.offset)?;
                self.state.raise_revision(revision);
                self.compacted = self.compacted.max(Some(revision));
            }
            b"consistent_index" => self.index = Some(number(entry)?),
            b"term" => self.term = Some(number(entry)?),
            _ => {}
        }
        Ok(())
    }

    fn add_lease(&mut self, entry: &BucketEntry<'_>) -> Result<(), Error> {
        let lease: records::Lease = records::decode(entry.value, entry.offset)?;
        if entry.key != lease.id.to_be_bytes() {
            return corrupt(entry.offset, "lease with inconsistent IDs");
        }
        let Some(id) = LeaseId::new(lease.id) else {
            self.findings.set(Kind::LeaseId, None);
            return Ok(());
        };
        let ttl = u32::try_from(lease.ttl.max(1)).ok().and_then(NonZeroU32::new);
        if ttl.is_none() {
            self.findings.add(Kind::LeaseTtl, id.to_string().as_bytes());
        }
        self.state.add_lease(id, Ttl(ttl.unwrap_or(NonZeroU32::MAX)));
        Ok(())
    }

    fn add_quota(&mut self, entry: &BucketEntry<'_>) -> Result<(), Error> {
        let records::Quota { prefix, bytes_max, keys_max, only_warns, bytes_when_set } =
            records::decode(entry.value, entry.offset)?;
        let quota = PrefixQuota { prefix: prefix.into(), bytes_max, keys_max, only_warns };
        match self.state.add_quota(quota, bytes_when_set) {
            true => Ok(()),
            false => corrupt(entry.offset, "invalid prefix quota"),
        }
    }

    fn read_auth(&mut self, buckets: &mut dyn Tables) -> Result<(), Error> {
        let Contents { state, findings, .. } = self;
        let (mut users, mut roles, mut is_enabled, mut revision) = (0, 0, false, 0);
        buckets.read("authUsers", &mut |entry| {
            users += 1;
            auth::add_user(&entry, state, findings)
        })?;
        buckets.read("authRoles", &mut |entry| {
            roles += 1;
            auth::add_role(&entry, state, findings)
        })?;
        buckets.read("auth", &mut |entry| {
            match (entry.key, entry.value) {
                (b"authEnabled", [flag @ (0 | 1)]) => is_enabled = *flag == 1,
                (b"authRevision", _) => revision = number(&entry)?,
                // This may be the flag, and ignoring it would disable auth.
                _ => return corrupt(entry.offset, "invalid auth setting"),
            }
            Ok(())
        })?;
        state.set_auth(is_enabled, revision);
        findings.check_count(Kind::UserCount, users, USERS_MAX);
        findings.check_count(Kind::RoleCount, roles, ROLES_MAX);
        let has_root = state.auth().user(ROOT).is_some_and(|it| it.roles().any(|it| it == ROOT));
        if is_enabled && !has_root {
            findings.set(Kind::NoRoot, None);
        }
        Ok(())
    }

    /// Reads what describes the old cluster. A restore keeps none of it.
    fn read_cluster(&mut self, buckets: &mut dyn Tables) -> Result<(), Error> {
        buckets.read("cluster", &mut |entry| {
            if entry.key == b"clusterVersion" {
                let version = visible_short(entry.value.strip_suffix(b".0").unwrap_or(entry.value));
                if !is_known_version(&version) {
                    self.findings.set(Kind::NewerVersion, Some(format!("etcd {version}")));
                }
                self.version = Some(version);
            }
            Ok(())
        })?;
        buckets.read("members", &mut |entry| {
            if self.members.len() < MEMBERS_MAX && entry.value.len() <= MEMBER_BYTES_MAX {
                self.members.extend(serde_json::from_slice(entry.value).ok());
            }
            Ok(())
        })?;
        buckets.read("members_removed", &mut |entry| {
            let id = str::from_utf8(entry.key).ok().and_then(|it| u64::from_str_radix(it, 16).ok());
            self.removed.extend(id);
            Ok(())
        })?;
        buckets.read("alarm", &mut |entry| {
            let alarm: records::Alarm = records::decode(entry.key, entry.offset)?;
            let is_corrupt = alarm.kind == records::Alarm::CORRUPT;
            let kind = if is_corrupt { AlarmKind::Corrupt } else { AlarmKind::NoSpace };
            self.alarms.insert(Alarm { kind, member: alarm.member });
            if is_corrupt {
                let member = format!("member {:x}", alarm.member);
                self.findings.add(Kind::CorruptionAlarm, member.as_bytes());
            }
            Ok(())
        })
    }
}
