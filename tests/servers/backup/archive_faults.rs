//! Extractions equal the cluster's history, although servers, the backup and its storage fail.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use kvstore::store::{KeyRange, KeyVersion, Order, Store};
use kvstore::{Client, Compare, KeyValue, LeaseId, Op, Revision};
use model::InlineView;
use raft::storage::SnapshotFile;
use tokio::runtime::Runtime;
use verify::cluster::{Cluster, eventually};

use super::archive::{Archive, wait_for_revision};
use super::bucket::{Bucket, Fault};
use super::{LIMIT, started};

fn random(below: u64) -> u64 {
    RandomState::new().hash_one(0) % below
}

fn runtime() -> Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap()
}

/// What the history of the keys does not show.
#[derive(Default)]
struct Written {
    ttls: BTreeMap<LeaseId, u64>,
    /// Each user and its role, and the revisions before and after they were added.
    users: Vec<(String, [Revision; 2])>,
    /// The same for leases that never get a key and do not expire.
    unused_leases: Vec<(LeaseId, [Revision; 2])>,
}

impl Written {
    async fn write(&mut self, client: &Client) -> Result<(), kvstore::Error> {
        let key = || format!("k{}/{}", random(5), random(8));
        let value = random(u64::MAX).to_le_bytes().repeat([0, 1, 8, 400][random(4) as usize]);
        let lease = self.ttls.keys().nth(random(self.ttls.len() as u64 + 1) as usize).copied();
        match (random(40), lease) {
            (0, _) => _ = client.delete_prefix(format!("k{}/", random(5))).await?,
            (1..4, _) => _ = client.delete(key()).await?,
            (4..6, _) => {
                let ttl = 1 + random(20);
                self.ttls.insert(client.grant_lease(Duration::from_secs(ttl)).await?, ttl);
            }
            (6, Some(id)) => _ = client.revoke_lease(id).await?,
            (7..16, Some(id)) => _ = client.set(key(), value).lease(id).await?,
            (16..22, _) => {
                let txn = client.txn().when(Compare::exists(key())).otherwise(Op::delete(key()));
                let _ = txn.then(Op::set(key(), value)).then(Op::set("count", "")).await?;
            }
            (22, _) => {
                let name = format!("u{}", random(u64::MAX));
                let before = revision(client).await?;
                client.auth().add_role(&name).await?;
                client.auth().add_user_without_password(&name).await?;
                client.auth().grant_role(&name, &name).await?;
                let id = client.grant_lease(Duration::from_hours(1)).await?;
                let revisions = [before, revision(client).await?];
                self.users.push((name, revisions));
                self.unused_leases.push((id, revisions));
            }
            _ => _ = client.set(key(), value).await?,
        }
        Ok(())
    }

    fn check(&self, store: &Store, expected: &[KeyValue]) {
        let view = store.view();
        let keys = view.range(&KeyRange::all(), Order::Ascending).map(KeyVersion::from);
        assert_eq!(Vec::from_iter(keys.map(KeyValue::from)), expected);
        for id in expected.iter().filter_map(|key| key.lease) {
            assert_eq!(u64::from(store.leases().get(id).unwrap().ttl.0.get()), self.ttls[&id]);
        }
        let is_possible = |exists: bool, [before, after]: [Revision; 2]| match exists {
            true => before <= store.revision(),
            false => after > store.revision(),
        };
        for (name, revisions) in &self.users {
            let user = store.auth().user(name).filter(|it| it.roles().eq([name.as_str()]));
            assert!(is_possible(user.is_some(), *revisions), "{name}: {user:?}, {revisions:?}");
        }
        for (id, revisions) in &self.unused_leases {
            assert!(is_possible(store.leases().get(*id).is_some(), *revisions), "lease {id}");
        }
    }
}

async fn revision(client: &Client) -> Result<Revision, kvstore::Error> {
    Ok(client.count("").with_revision().await?.revision)
}

/// Runs `faults` under random writes. It gets a function that waits for further writes.
fn write_during(client: &Client, faults: impl FnOnce(&dyn Fn())) -> Written {
    struct SetOnDrop<'a>(&'a AtomicBool);
    impl Drop for SetOnDrop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Relaxed);
        }
    }
    let (is_done, count) = (AtomicBool::new(false), AtomicU64::new(0));
    thread::scope(|scope| {
        let writing = scope.spawn(|| {
            let (runtime, mut written) = (runtime(), Written::default());
            while !is_done.load(Relaxed) {
                count.fetch_add(runtime.block_on(written.write(client)).is_ok().into(), Relaxed);
                thread::sleep(Duration::from_millis(5));
            }
            written
        });
        let done = SetOnDrop(&is_done);
        faults(&|| {
            let wanted = count.load(Relaxed) + 20 + random(40);
            eventually("further writes", LIMIT, || (count.load(Relaxed) >= wanted).then_some(()));
        });
        drop(done);
        writing.join().unwrap()
    })
}

/// `storage_fault` is called once in each round.
fn check_extractions(
    cluster: &mut Cluster,
    archive: &Archive,
    (options, extractions): (&str, usize),
    mut storage_fault: impl FnMut(&Cluster, usize, &dyn Fn()),
) {
    let mut backup = archive.run(cluster, options);
    backup.wait_for_text("wrote a base");
    let written = write_during(&cluster.client_at("s1"), |wait_for_writes| {
        for round in 0..sweep::size(4, 3) {
            storage_fault(cluster, round, wait_for_writes);
            let leader = cluster.leader();
            cluster.server_mut(&leader).kill();
            wait_for_writes();
            cluster.start(&leader);
            assert_eq!(backup.child.try_wait().unwrap(), None, "the backup has exited");
            backup.child.kill().unwrap();
            wait_for_writes();
            backup = archive.run(cluster, options);
            backup.wait_for_text("continuing after");
            wait_for_writes();
        }
    });
    let (runtime, client) = (runtime(), cluster.client_at("s1"));
    let last = runtime.block_on(revision(&client)).unwrap().0;
    let ranges = eventually("a second base", LIMIT, || {
        let ranges = wait_for_revision(cluster, archive, last);
        (ranges.len() > 1 || ranges[0]["bases"].as_array()?.len() > 1).then_some(ranges)
    });
    assert_eq!(ranges.len(), 1, "there is a gap: {ranges:?}");
    // With a real object store, the archive is too large for the time limit of a command.
    let mut verifying = cluster.background(&archive.line("verify", ""));
    let status = eventually("verify to end", 10 * LIMIT, || verifying.child.try_wait().unwrap());
    assert!(status.success());
    verifying.wait_for_text("all files are intact");
    let disk = wal::RealDisk::open(cluster.directory()).unwrap();
    for number in 0..extractions {
        let (revision, file) = (1 + random(last), format!("{number}.snapshot"));
        archive.command(cluster, "extract", &format!("{file} --rev {revision}")).expect_code(0);
        let snapshot = SnapshotFile::open(&*disk, &file).unwrap();
        let store = snapshot.read_state(Store::from_snapshot).unwrap();
        assert_eq!(store.revision(), Revision(revision));
        let expected = client.list("").at_revision(Revision(revision));
        written.check(&store, &runtime.block_on(expected.into_future()).unwrap().entries);
    }
    println!("{extractions} extractions of {last} revisions are equal to the history");
}

#[test]
fn extractions_from_a_directory_equal_the_history() {
    let archive = Archive::directory("archive");
    let settings = ("--interval 300ms --base-every 3s", sweep::size(100, 10));
    check_extractions(&mut started(3), &archive, settings, |_, _, wait| wait());
}

#[test]
fn extractions_from_an_object_store_equal_the_history() {
    check_bucket(Bucket::maybe_real);
}

#[test]
fn extractions_from_google_equal_the_history() {
    check_bucket(Bucket::google);
}

fn check_bucket(create: fn(&Cluster) -> Bucket) {
    let mut cluster = started(3);
    let mut bucket = create(&cluster);
    let destination = format!("'{}://backups/my cluster/'", bucket.scheme());
    let archive = Archive::in_bucket(&bucket, &destination);
    // A real server lists up to 1,000 objects in a page.
    let (outage, settings) = match bucket.is_real() {
        true => (Duration::from_mins(1), ("--interval 40ms --base-every 20s", 30)),
        false => (Duration::ZERO, ("--interval 300ms --base-every 3s", sweep::size(10, 3))),
    };
    check_extractions(&mut cluster, &archive, settings, |cluster, round, wait_for_writes| {
        let (start, fault) = (Instant::now(), [Fault::None, Fault::Down, Fault::Flaky][round % 3]);
        bucket.set_fault(cluster, fault);
        wait_for_writes();
        while round == 0 && bucket.is_real() && bucket.segment_writes() < 1100 {
            assert!(start.elapsed() < 10 * LIMIT, "the backup writes too few segments");
            wait_for_writes();
        }
        while round == 1 && start.elapsed() < outage {
            wait_for_writes();
        }
        bucket.set_fault(cluster, if round == 0 { Fault::None } else { Fault::Flaky });
    });
    assert!(bucket.further_pages() > 0, "no list had a second page");

    let destination = format!("{}://backups/expiring", bucket.scheme());
    let line = format!("{} kvctl backup run {destination}", bucket.variables_with_key());
    let backup = cluster.background(&format!("{line} --keep 1s --interval 300ms"));
    backup.wait_for_text("wrote a base");
    let archive = Archive::in_bucket(&bucket, &destination);
    archive.command(&cluster, "run", "--new-base").expect_text(0, "running backup wrote a base");
    eventually("the first base to expire", LIMIT, || {
        (wait_for_revision(&cluster, &archive, 1)[0]["bases"].as_array()?.len() == 1).then_some(())
    });
}
