//! Writes a store as one of etcd's snapshot files: a bbolt database, followed by its SHA-256.
//!
//! `etcdutl` verifies and restores such a file, so it is also the way back to etcd. The crate
//! `migration` reads one.
//!
//! The file omits alarms and removed members, which belong to the old cluster. It also omits the
//! remaining time of leases, so they restart with their full TTL. The quotas of prefixes are in the
//! additional bucket `kvctlQuotas`.

use std::io::{self, Write};

use arrayvec::ArrayVec;
use etcdfile::bolt::write::{Bucket, Layout, Value};
use etcdfile::records;
use prost::Message;
use prost::encoding::{encode_varint, encoded_len_varint};
use raft::node::{Configuration, SnapshotPoint};
use ring::digest::{Context, SHA256, SHA256_OUTPUT_LEN};
use serde_json::json;

use crate::etcd_members::{member_number, peer_urls};
use crate::store::auth::{Password, Permission, PermissionKind, User};
use crate::store::prefix_quota::QuotaStatus;
use crate::store::{Caching, EntryRef, Record, Revision, Store, VersionLog};

/// The buckets, in ascending order.
const BUCKETS: [&str; 11] = [
    "alarm",
    "auth",
    "authRoles",
    "authUsers",
    "cluster",
    "key",
    records::Quota::BUCKET,
    "lease",
    "members",
    "members_removed",
    "meta",
];

/// Versions are loaded until they reach this size or number. They are in the order of their writes,
/// so their values are usually adjacent in a file.
const BATCH_BYTES: u64 = 1 << 20;
const BATCH_VERSIONS_MAX: usize = 4096;

/// A backup whose size is known, and that has not been written yet.
#[derive(Debug)]
pub struct EtcdBackup<'a> {
    contents: Contents<'a>,
    layout: Layout,
}

#[derive(Debug)]
struct Contents<'a> {
    point: &'a SnapshotPoint,
    store: &'a Store,
    versions: VersionLog<'a>,
}

impl<'a> EtcdBackup<'a> {
    /// Lays out the pages. This takes a word of memory for each key, and copies no value.
    ///
    /// # Errors
    /// A record is too large for the format.
    pub fn new(point: &'a SnapshotPoint, store: &'a Store) -> io::Result<EtcdBackup<'a>> {
        let contents = Contents { point, store, versions: store.version_log() };
        let mut buckets = BUCKETS.to_vec();
        buckets.retain(|name| *name != records::Quota::BUCKET || !store.quotas().is_empty());
        let layout = Layout::new(&buckets, |name, bucket| contents.fill(name, bucket))?;
        Ok(EtcdBackup { contents, layout })
    }

    /// The size of the file.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.layout.bytes() + SHA256_OUTPUT_LEN as u64
    }

    /// Writes the file.
    ///
    /// # Errors
    /// `out` failed.
    pub fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut hash = Context::new(&SHA256);
        let mut write = |bytes: &[u8]| {
            hash.update(bytes);
            out.write_all(bytes)
        };
        self.layout.write(|name, bucket| self.contents.fill(name, bucket), &mut write)?;
        out.write_all(hash.finish().as_ref())
    }
}

impl Contents<'_> {
    /// The cluster and storage versions are left out, because an older etcd would refuse them.
    fn fill(&self, name: &str, bucket: &mut Bucket<'_>) -> io::Result<()> {
        let auth = self.store.auth();
        match name {
            "auth" => {
                bucket.add(b"authEnabled", &[u8::from(auth.is_enabled())].as_slice())?;
                bucket.add(b"authRevision", &auth.revision().to_be_bytes().as_slice())
            }
            "authRoles" => auth.roles().try_for_each(|(name, permissions)| {
                bucket.add(name.as_bytes(), &role(name, permissions).encode_to_vec().as_slice())
            }),
            "authUsers" => auth.users().try_for_each(|it| {
                bucket.add(it.name().as_bytes(), &user(it).encode_to_vec().as_slice())
            }),
            "key" => self.fill_keys(bucket),
            records::Quota::BUCKET => (0_u64..).zip(self.store.quotas()).try_for_each(|(n, it)| {
                bucket.add(&n.to_be_bytes(), &quota(it).encode_to_vec().as_slice())
            }),
            "lease" => self.store.leases().by_id().try_for_each(|lease| {
                let (id, ttl) = (lease.grant.id.get(), lease.ttl.0.get().into());
                let record = records::Lease { id, ttl }.encode_to_vec();
                bucket.add(&id.to_be_bytes(), &record.as_slice())
            }),
            "members" => self.fill_members(bucket),
            "meta" => self.fill_meta(bucket),
            _ => Ok(()),
        }
    }

    fn fill_keys(&self, bucket: &mut Bucket<'_>) -> io::Result<()> {
        let mut position = (Revision(0), 0);
        let mut versions = self.versions.iter().peekable();
        while versions.peek().is_some() {
            let batch = next_batch(&mut versions);
            let loaded = match bucket.is_writing() {
                true => Record::load_all(&batch, Caching::Bypass)?,
                false => Vec::new(),
            };
            for (index, version) in batch.iter().enumerate() {
                let revision = version.state().mod_revision;
                position = (revision, if position.0 == revision { position.1 + 1 } else { 0 });
                let mut key = revision_key(position);
                key.extend((version.state().version == 0).then_some(b't'));
                bucket.add(&key, &KeyValue(loaded.get(index).map_or(*version, |it| it)))?;
            }
        }
        // `etcdutl` takes the revision from the last record, and writes this one after a bump.
        let revision = self.store.revision();
        match position.0 < revision && self.versions.compacted() == Some(revision) {
            true => bucket.add(&revision_key((revision, 0)), &[].as_slice()),
            false => Ok(()),
        }
    }

    fn fill_members(&self, bucket: &mut Bucket<'_>) -> io::Result<()> {
        let configuration = &self.point.configuration;
        let records = configuration.addresses().map(|(member, address)| {
            let id = member_number(configuration, member);
            let attributes = self.store.members().of(member.id.as_str(), member.incarnation.0);
            let record = json!({
                "id": id,
                "peerURLs": peer_urls(configuration, address, attributes.peer_has_tls()),
                "isLearner": !configuration.is_voter(member),
                "name": attributes.name().unwrap_or(member.id.as_str()),
                "clientURLs": attributes.client_urls(),
            });
            (format!("{id:x}"), record.to_string())
        });
        let records: std::collections::BTreeMap<String, String> = records.collect();
        records.iter().try_for_each(|(id, record)| bucket.add(id.as_bytes(), &record.as_bytes()))
    }

    fn fill_meta(&self, bucket: &mut Bucket<'_>) -> io::Result<()> {
        let SnapshotPoint { position, configuration } = self.point;
        bucket.add(b"confState", &conf_state(configuration).as_bytes())?;
        bucket.add(b"consistent_index", &position.index.0.to_be_bytes().as_slice())?;
        if let Some(revision) = self.versions.compacted() {
            bucket.add(b"finishedCompactRev", &revision_key((revision, 0)).as_slice())?;
            bucket.add(b"scheduledCompactRev", &revision_key((revision, 0)).as_slice())?;
        }
        // etcd 3.6 takes a database without a term for one of etcd 3.4, which it refuses.
        bucket.add(b"term", &position.term.0.max(1).to_be_bytes().as_slice())
    }
}

fn next_batch<'a>(versions: impl Iterator<Item = &'a Record>) -> Vec<&'a Record> {
    let (mut batch, mut bytes) = (Vec::new(), 0);
    for version in versions.take(BATCH_VERSIONS_MAX) {
        batch.push(version);
        bytes += version.live_bytes();
        if bytes >= BATCH_BYTES {
            break;
        }
    }
    batch
}

/// A revision, and a position among its changes. There is room for the mark of a delete.
fn revision_key((revision, position): (Revision, u64)) -> ArrayVec<u8, 18> {
    let mut key = [b'_'; 18];
    key[..8].copy_from_slice(&revision.0.to_be_bytes());
    key[9..17].copy_from_slice(&position.to_be_bytes());
    let mut key = ArrayVec::from(key);
    key.truncate(17);
    key
}

fn conf_state(configuration: &Configuration) -> String {
    let voters = configuration.voters().iter().map(|it| member_number(configuration, it.member));
    json!({ "voters": Vec::from_iter(voters), "auto_leave": false }).to_string()
}

fn quota(QuotaStatus { quota, bytes_when_set, .. }: &QuotaStatus) -> records::Quota {
    records::Quota {
        prefix: quota.prefix.to_vec(),
        bytes_max: quota.bytes_max,
        keys_max: quota.keys_max,
        only_warns: quota.only_warns,
        bytes_when_set: *bytes_when_set,
    }
}

fn user(user: &User) -> records::User {
    let password_hash = match user.password() {
        Password::Set(_, hash) => hash.0.clone().into_bytes(),
        Password::Never | Password::Removed => Vec::new(),
    };
    records::User {
        name: user.name().into(),
        password_hash,
        roles: user.roles().map(Vec::from).collect(),
        options: Some(records::UserOptions { no_password: *user.password() == Password::Never }),
    }
}

fn role(name: &str, permissions: &[Permission]) -> records::Role {
    let permission = |permission: &Permission| {
        let kind = match permission.kind() {
            PermissionKind::Read => 0,
            PermissionKind::Write => 1,
            PermissionKind::ReadWrite => 2,
        };
        let (key, range_end) = permission.etcd_range();
        records::Permission { kind, key: key.to_vec(), range_end: range_end.to_vec() }
    };
    records::Role { name: name.into(), permissions: permissions.iter().map(permission).collect() }
}

/// A [`records::KeyValue`]. Its size is known without loading its value.
struct KeyValue<'a>(&'a Record);

impl Value for KeyValue<'_> {
    fn bytes(&self) -> usize {
        let field = |(_, number, data): Field<'_>| 1 + encoded_len_varint(number) + data.len();
        let length = self.0.value_len();
        fields(self.0.without_value(), length).map(field).sum::<usize>() + length
    }

    fn append_to(&self, out: &mut Vec<u8>) -> io::Result<()> {
        let record = self.0.load()?;
        for (tag, number, data) in fields(record.entry(), record.value_len()) {
            out.push(tag);
            encode_varint(number, out);
            out.extend_from_slice(data);
        }
        Ok(())
    }
}

/// The tag of a protobuf field, its number or length, and its bytes.
type Field<'a> = (u8, u64, &'a [u8]);

/// The fields that differ from their default. A tombstone has only its key.
fn fields(entry: EntryRef<'_>, value_len: usize) -> impl Iterator<Item = Field<'_>> {
    let EntryRef { key, value, state, lease } = entry;
    let number = |field: u8, number| (field << 3, number, [].as_slice());
    let bytes = |field: u8, length: usize, bytes| (field << 3 | 2, length as u64, bytes);
    let all = [
        bytes(1, key.len(), key),
        number(2, state.create_revision.0),
        number(3, if state.version == 0 { 0 } else { state.mod_revision.0 }),
        number(4, state.version),
        bytes(5, value_len, value),
        number(6, lease.map_or(0, |id| id.get())),
    ];
    all.into_iter().filter(|(_, number, _)| *number != 0)
}
