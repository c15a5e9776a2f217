//! The conversion of etcd's buckets: what is reported, and that a server loads the result.

use std::collections::BTreeMap;
use std::io::Write;

use etcdfile::bolt::Database;
use etcdfile::bolt::write::{Bucket, Layout};
use etcdfile::records::{self, KeyValue};
use kvstore::etcd_file::EtcdBackup;
use kvstore::store::auth::Password;
use kvstore::store::{FeatureLevel, LeaseId, Revision, Store};
use kvstore::value_files::ValueFiles;
use kvstore::{Permission, PermissionKind, write_imported};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};
use prost::Message;
use raft::node::{
    Configuration, Incarnation, Index, Member, NodeId, Position, SnapshotPoint, Term, Voter,
};

use crate::database::contents::{Buckets, Contents, Tables};
use crate::database::findings::Finding;

type Entries = BTreeMap<Vec<u8>, Vec<u8>>;

/// Every run tests the same cases.
fn seeded(cases: u32) -> Config {
    Config { cases, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() }
}

/// The buckets of an etcd.
#[derive(Default)]
struct Etcd {
    buckets: BTreeMap<&'static str, Entries>,
    revision: u64,
}

fn revision_key(revision: u64) -> Vec<u8> {
    [&revision.to_be_bytes()[..], b"_", &[0; 8]].concat()
}

impl Etcd {
    fn insert(&mut self, bucket: &'static str, key: &[u8], value: Vec<u8>) {
        self.buckets.entry(bucket).or_default().insert(key.to_vec(), value);
    }

    fn put(&mut self, key: &[u8], value_bytes: usize, version: u64, lease: u64) {
        self.revision += 1;
        let (key, value, mod_revision) = (key.to_vec(), vec![7; value_bytes], self.revision);
        let record = KeyValue { key, create_revision: 1, mod_revision, version, value, lease };
        self.insert("key", &revision_key(self.revision), record.encode_to_vec());
    }

    fn delete(&mut self, key: &[u8]) {
        self.revision += 1;
        let record = KeyValue { key: key.to_vec(), ..KeyValue::default() }.encode_to_vec();
        self.insert("key", &[&revision_key(self.revision)[..], b"t"].concat(), record);
    }

    fn lease(&mut self, id: u64, ttl: i64) {
        self.insert("lease", &id.to_be_bytes(), records::Lease { id, ttl }.encode_to_vec());
    }

    fn user(&mut self, name: &[u8], hash: &str, roles: usize) {
        let roles = (0..roles).map(|role| role.to_string().into()).collect();
        let user =
            records::User { name: name.into(), password_hash: hash.into(), roles, options: None };
        self.insert("authUsers", name, user.encode_to_vec());
    }

    fn role(&mut self, name: &str, permissions: &[(i32, &str, &str)]) {
        let permission = |(kind, key, end): &(i32, &str, &str)| records::Permission {
            kind: *kind,
            key: (*key).into(),
            range_end: (*end).into(),
        };
        let permissions = permissions.iter().map(permission).collect();
        let role = records::Role { name: name.into(), permissions };
        self.insert("authRoles", name.as_bytes(), role.encode_to_vec());
    }

    fn file(mut self) -> Vec<u8> {
        for name in ["key", "meta", "lease", "auth", "authUsers", "authRoles"] {
            self.buckets.entry(name).or_default();
        }
        let fill = |name: &str, bucket: &mut Bucket<'_>| {
            self.buckets[name].iter().try_for_each(|(key, value)| bucket.add(key, &&value[..]))
        };
        let layout = Layout::new(&Vec::from_iter(self.buckets.keys().copied()), fill).unwrap();
        let mut file = Vec::new();
        layout.write(fill, &mut |bytes| file.write_all(bytes)).unwrap();
        file
    }
}

fn read(file: &[u8]) -> Option<Contents> {
    let mut buckets = Database::open(&file, file.len() as u64).and_then(Buckets::new).ok()?;
    Contents::read(&mut buckets, |_| {}).ok()?
}

/// The store that a server loads after a restore.
fn load(file: &[u8], contents: &Contents) -> Store {
    let (mut state, mut written) = (contents.state.clone(), Vec::new());
    state.raise_revision(Revision(state.revision().0 + 1));
    write_imported(&state, contents.keys.read_all(&file, &state), &mut written).unwrap();
    let store = Store::from_snapshot(&mut &written[..]).unwrap();
    let mut rewritten = Vec::new();
    store.write_snapshot(&mut rewritten).unwrap();
    assert!(rewritten == written, "a store with this state writes other records");
    store
}

fn kinds<'a>(findings: impl Iterator<Item = &'a Finding>) -> Vec<String> {
    let kind = |it: serde_json::Value| format!("{} {}", it["count"], it["kind"].as_str().unwrap());
    findings.map(Finding::json).map(kind).collect()
}

#[test]
fn everything_beyond_a_limit_is_counted_and_nothing_at_it() {
    for excess in [0, 1] {
        let mut etcd = Etcd::default();
        (0..7).for_each(|n| etcd.put(&vec![n; (1536 << 10) + excess], 0, 1, 0));
        etcd.put(b"value", (32 << 20) + excess, 1, 0);
        etcd.put(b"version", 0, 9 + excess as u64, 0);
        etcd.put(&vec![9; 2 << 20], 0, 1, 0);
        etcd.delete(&vec![9; 2 << 20]);
        etcd.user(&vec![b'n'; 200 + excess], "", 256 + excess);
        etcd.user(b"slow", &format!("$2a${}${}", 30 + excess, ".".repeat(53)), 0);
        (2..8192 + excess).for_each(|n| etcd.user(n.to_string().as_bytes(), "", 0));
        etcd.role("long", &[(0, &"k".repeat(4096 + excess), "")]);
        let keys: Vec<String> = (0..2048 + excess).map(|n| format!("{n:064}")).collect();
        etcd.role("wide", &keys.iter().map(|key| (0, key.as_str(), "")).collect::<Vec<_>>());
        (2..8192 + excess).for_each(|n| etcd.role(&n.to_string(), &[]));
        etcd.insert("auth", b"authEnabled", vec![excess as u8]);
        let findings = read(&etcd.file()).unwrap().findings;
        let expected = "7 key_size, 1 value_size, 1 key_version, 1 user_count, 1 role_count, \
                        1 name, 1 roles_per_user, 2 role_size, 1 no_root";
        assert_eq!(kinds(findings.problems()).join(", "), expected.repeat(excess));
        assert!(findings.problems().take(1).all(|it| it.text().ends_with(", and 2 more")));
    }
}

#[test]
fn what_is_changed_is_reported_and_allows_no_more_than_etcd_did() {
    let mut etcd = Etcd::default();
    etcd.lease(0, 5);
    etcd.lease(u64::MAX, 9_000_000_000);
    etcd.put(b"leased", 1, 1, u64::MAX);
    etcd.put(b"orphan", 1, 1, 3);
    etcd.user(b"ana", "not bcrypt", 1);
    etcd.role("0", &[(0, "", "\0"), (0, "b", ""), (1, "b", ""), (2, "z", "c"), (3, "y", "")]);
    etcd.insert("meta", b"scheduledCompactRev", revision_key(70));
    etcd.insert("meta", b"finishedCompactRev", revision_key(60));
    etcd.insert("alarm", &records::Alarm { member: 1, kind: 2 }.encode_to_vec(), Vec::new());
    etcd.insert("cluster", b"clusterVersion", b"3.10.0".to_vec());
    let file = etcd.file();
    let contents = read(&file).unwrap();
    let expected = "1 missing_lease, 1 lease_ttl, 1 lease_id, 1 invalid_hash, 1 empty_permission, \
                    1 corruption_alarm, 1 newer_version";
    assert_eq!(kinds(contents.findings.warnings()).join(", "), expected);

    let store = load(&file, &contents);
    assert_eq!((store.revision(), store.level()), (Revision(71), FeatureLevel::LARGE));
    let leases = [b"leased", b"orphan"].map(|key| store.record(key).unwrap().lease());
    assert_eq!(leases, [LeaseId::new(u64::MAX), None]);
    assert_eq!(store.auth().user("ana").unwrap().password(), &Password::Removed);
    let permissions = [Permission::from_etcd(PermissionKind::ReadWrite, "b".into(), "".into())];
    assert_eq!(store.auth().permissions("0").unwrap(), permissions);
}

/// The store with its history, as a takeover reads it.
fn load_history(file: &[u8]) -> Store {
    let mut buckets = Database::open(&file, file.len() as u64).and_then(Buckets::new).unwrap();
    let scratch = ValueFiles::scratch(tempfile::tempfile().unwrap());
    read(file).unwrap().read_history(&mut buckets, scratch).ok().unwrap().finish(0)
}

/// The database in a backup of `store`, without its checksum.
fn back_up(store: &Store) -> Vec<u8> {
    let member = Member { id: NodeId::new("s1").unwrap(), incarnation: Incarnation(1) };
    let configuration = Configuration::new(vec![Voter { member, address: "a:1".into() }]).unwrap();
    let point =
        SnapshotPoint { position: Position { index: Index(1), term: Term(1) }, configuration };
    let (backup, mut file) = (EtcdBackup::new(&point, store).unwrap(), Vec::new());
    backup.write(&mut file).unwrap();
    assert_eq!(file.len() as u64, backup.bytes());
    file.truncate(file.len() - 32);
    file
}

/// A value of 20,000 bytes fills a leaf, and a branch has 100 children.
#[test]
fn a_backup_has_every_version_whatever_the_shape_of_its_tree() {
    for (versions, value_bytes) in [(0, 0), (1, 0), (900, 30), (3, 70_000)]
        .into_iter()
        .chain((99..104).chain(200..204).map(|n| (n, 20_000)))
    {
        let mut etcd = Etcd { revision: 1, ..Etcd::default() };
        (0..versions).for_each(|n: u32| etcd.put(&n.to_be_bytes(), value_bytes, 1, 0));
        let original = etcd.buckets.get("key").cloned().unwrap_or_default();
        let file = back_up(&load_history(&etcd.file()));
        let file = &file[..];
        let mut buckets = Database::open(&file, file.len() as u64).and_then(Buckets::new).unwrap();
        let mut written = Entries::new();
        buckets
            .read("key", &mut |entry| {
                written.insert(entry.key.to_vec(), entry.value.to_vec());
                Ok(())
            })
            .unwrap();
        assert!(written == original, "{versions} versions");
    }
}

#[test]
fn a_backup_keeps_a_revision_that_has_no_change() {
    let mut etcd = Etcd::default();
    etcd.put(b"key", 1, 1, 0);
    etcd.insert("meta", b"finishedCompactRev", revision_key(70));
    let file = etcd.file();
    let store = load_history(&back_up(&load(&file, &read(&file).unwrap())));
    assert!(store.revision() == Revision(71) && store.record(b"key").is_some());
}

proptest! {
    #![proptest_config(seeded(200))]

    #[test]
    fn a_server_loads_every_file_that_is_accepted_even_if_it_was_corrupted(
        writes in vec((0..8_u8, any::<bool>(), 0..3_u64), 0..40),
        changes in vec(any::<(usize, u8, u8)>(), 0..30),
    ) {
        let (mut etcd, mut expected) = (Etcd::default(), BTreeMap::new());
        etcd.lease(1, 60);
        etcd.user(b"ana", &format!("$2a$04${}", ".".repeat(53)), 2);
        etcd.role("0", &[(0, "a", "b"), (2, "c", "")]);
        for (key, is_put, lease) in writes {
            if is_put { etcd.put(&[key], 3, 1, lease) } else { etcd.delete(&[key]) }
            expected.insert(key, is_put.then_some(etcd.revision));
        }
        let mut file = etcd.file();
        let store = load(&file, &read(&file).unwrap());
        for (key, revision) in expected {
            prop_assert_eq!(store.record(&[key]).map(|it| it.state().mod_revision.0), revision);
        }
        for (page, offset, byte) in changes {
            let at = page % (file.len() / 4096) * 4096 + usize::from(offset);
            let before = std::mem::replace(&mut file[at], byte);
            match read(&file).filter(|it| it.findings.problems().next().is_none()) {
                Some(contents) => drop(load(&file, &contents)),
                None => file[at] = before,
            }
        }
    }
}
