//! Reads the buckets of etcd's database into the state of a new cluster.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use kvstore::store::auth::{ROLES_MAX, ROOT, USERS_MAX};
use kvstore::store::{ImportedState, LEASES_MAX, LeaseId, Ttl};
use serde::Deserialize;

use super::bolt::{Bucket, Database, Entry, Error, corrupt};
use super::findings::{Findings, Kind};
use super::keys::{KeyIndex, parse_revision};
use super::{auth, records};
use crate::output::visible_short;

/// The newest version of etcd whose buckets are known.
const VERSION_MAX: (u32, u32) = (3, 7);

/// The number of members that `inspect` shows, and the size of a member record that it decodes.
const MEMBERS_MAX: usize = 64;
const MEMBER_BYTES_MAX: usize = 64 << 10;

/// A member of the etcd cluster. It is only displayed.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Member {
    pub(super) name: String,
    #[serde(rename = "peerURLs")]
    pub(super) peer_urls: Vec<String>,
    #[serde(rename = "isLearner")]
    pub(super) is_learner: bool,
}

/// Everything in an etcd database, except the values of its keys.
#[derive(Debug, Default)]
pub(super) struct Contents {
    pub(super) state: ImportedState,
    pub(super) keys: KeyIndex,
    pub(super) findings: Findings,
    /// The last log entry that etcd had applied. etcd 3.4 does not store its term.
    pub(super) index: Option<u64>,
    pub(super) term: Option<u64>,
    /// The version of the cluster, such as `3.7`.
    pub(super) version: Option<String>,
    pub(super) members: Vec<Member>,
}

/// The buckets of a database that have not been read yet.
struct Buckets<'a> {
    database: Database<'a>,
    unread: BTreeMap<Vec<u8>, Bucket>,
}

impl Buckets<'_> {
    fn read(
        &mut self,
        name: &str,
        visit: impl FnMut(Entry<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let bucket = self.unread.remove(name.as_bytes());
        bucket.map_or(Ok(()), |bucket| self.database.for_each(bucket, visit))
    }
}

fn number(entry: &Entry<'_>) -> Result<u64, Error> {
    let bytes = entry.value.try_into();
    bytes.map(u64::from_be_bytes).or_else(|_| corrupt(entry.offset, "invalid number"))
}

impl Contents {
    /// Returns `None` if the database is not etcd's. `on_read` gets the size of each key record.
    pub(super) fn read(
        mut database: Database<'_>,
        mut on_read: impl FnMut(u64),
    ) -> Result<Option<Contents>, Error> {
        let unread = database.buckets()?;
        let has_all = |names: &[&str]| names.iter().all(|it| unread.contains_key(it.as_bytes()));
        if !has_all(&["key", "meta"]) {
            return Ok(None);
        }
        // etcd creates these at its first start. Without them, a restore would disable auth.
        if !has_all(&["lease", "auth", "authUsers", "authRoles"]) {
            return corrupt(0, "missing bucket of leases, users or roles");
        }
        let (mut contents, mut buckets) = (Contents::default(), Buckets { database, unread });
        buckets.read("meta", |entry| contents.add_meta(&entry))?;
        buckets.read("lease", |entry| contents.add_lease(&entry))?;
        let Contents { state, keys, findings, .. } = &mut contents;
        findings.check_count(Kind::LeaseCount, state.leases().count(), LEASES_MAX);
        buckets.read("key", |entry| {
            on_read(entry.value.len() as u64);
            keys.add(&entry, state)
        })?;
        state.raise_revision(keys.revision);
        keys.check(findings);
        contents.read_auth(&mut buckets)?;
        contents.read_cluster(&mut buckets)?;
        Ok(Some(contents))
    }

    fn add_meta(&mut self, entry: &Entry<'_>) -> Result<(), Error> {
        match entry.key {
            // A compaction may have removed the last revision, if that was a delete.
            b"finishedCompactRev" | b"scheduledCompactRev" => {
                self.state.raise_revision(parse_revision(entry.value, entry.offset)?.0);
            }
            b"consistent_index" => self.index = Some(number(entry)?),
            b"term" => self.term = Some(number(entry)?),
            _ => {}
        }
        Ok(())
    }

    fn add_lease(&mut self, entry: &Entry<'_>) -> Result<(), Error> {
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

    fn read_auth(&mut self, buckets: &mut Buckets<'_>) -> Result<(), Error> {
        let Contents { state, findings, .. } = self;
        let (mut users, mut roles, mut is_enabled, mut revision) = (0, 0, false, 0);
        buckets.read("authUsers", |entry| {
            users += 1;
            auth::add_user(&entry, state, findings)
        })?;
        buckets.read("authRoles", |entry| {
            roles += 1;
            auth::add_role(&entry, state, findings)
        })?;
        buckets.read("auth", |entry| {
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

    /// Reads what describes the old cluster. None of it is restored.
    fn read_cluster(&mut self, buckets: &mut Buckets<'_>) -> Result<(), Error> {
        buckets.read("cluster", |entry| {
            if entry.key == b"clusterVersion" {
                let version = visible_short(entry.value.strip_suffix(b".0").unwrap_or(entry.value));
                let mut numbers = version.split('.').map(|part| part.parse().unwrap_or(0));
                if numbers.next().zip(numbers.next()) > Some(VERSION_MAX) {
                    self.findings.set(Kind::NewerVersion, Some(format!("etcd {version}")));
                }
                self.version = Some(version);
            }
            Ok(())
        })?;
        buckets.read("members", |entry| {
            if self.members.len() < MEMBERS_MAX && entry.value.len() <= MEMBER_BYTES_MAX {
                self.members.extend(serde_json::from_slice(entry.value).ok());
            }
            Ok(())
        })?;
        buckets.read("alarm", |entry| {
            let alarm: records::Alarm = records::decode(entry.key, entry.offset)?;
            if alarm.kind == records::Alarm::CORRUPT {
                let member = format!("member {:x}", alarm.member);
                self.findings.add(Kind::CorruptionAlarm, member.as_bytes());
            }
            Ok(())
        })
    }
}
