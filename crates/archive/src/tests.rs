//! Writers, crashes and retention on a storage in memory, without a cluster.

mod tiers;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use kvstore::Replay;
use kvstore::store::command::Command;
use kvstore::store::{Action, Condition, FeatureLevel, Operation, Store, StoreLimits};
use kvstore::wire::feed::{Changes, FeedEntry, Moment};
use kvstore::wire::response::EntryKind;
use proptest::prelude::*;
use raft::node::{Configuration, Incarnation, Member, NodeId, Voter};

use crate::archive::Archive;
use crate::catalog::Catalog;
use crate::error::{Error, Fallback};
use crate::keys::Keys;
use crate::layout::{Base, BaseId, ChainEnd, SegmentId, WriterSettings};
use crate::reporter::Reporter;
use crate::run::retention::stored_period;
use crate::run::writer::Writer;
use crate::storage::{Created, Listed, Page, Storage, StorageError, StorageErrorKind};
use crate::target::Target;
use crate::verify::verify;

type Files = Arc<Mutex<BTreeMap<String, Vec<u8>>>>;

/// The content of a file that is in an archive tier.
const ARCHIVED: &[u8] = b"archived";

/// The files as one process sees them. It crashes after `changes_left` changes.
struct Memory {
    files: Files,
    changes_left: Arc<AtomicU32>,
}

impl Memory {
    fn count_change(&self) -> Result<(), StorageError> {
        let counted = self.changes_left.try_update(Relaxed, Relaxed, |it| it.checked_sub(1));
        counted
            .map(drop)
            .map_err(|_| StorageError { text: "crash".into(), kind: StorageErrorKind::Refused })
    }
}

impl Storage for Memory {
    fn location(&self, path: &str) -> String {
        path.to_owned()
    }

    fn prepare(&self, _: &str) -> Result<(), StorageError> {
        Ok(())
    }

    fn list(&self, directory: &str, _: Option<&str>) -> Result<Page, StorageError> {
        let files = self.files.lock().unwrap();
        let names = files.keys().filter_map(|it| it.strip_prefix(directory)?.strip_prefix('/'));
        // A description is written two entries after the index in its name.
        let written_ms = |name: &str| name.parse::<BaseId>().map_or(0, |id| 10 * (id.index + 2));
        let listed =
            |name: &str| (name.to_owned(), Listed { bytes: 1, written_ms: written_ms(name) });
        Ok(Page { files: names.map(listed).collect(), next: None })
    }

    fn exists(&self, path: &str) -> Result<bool, StorageError> {
        Ok(self.files.lock().unwrap().contains_key(path))
    }

    fn read(&self, path: &str) -> Result<Option<Vec<u8>>, StorageError> {
        match self.files.lock().unwrap().get(path) {
            Some(file) if file == ARCHIVED => {
                Err(StorageError { text: String::new(), kind: StorageErrorKind::Archived })
            }
            file => Ok(file.cloned()),
        }
    }

    fn create(&self, path: &str, content: &[u8]) -> Result<Created, StorageError> {
        self.count_change()?;
        let mut files = self.files.lock().unwrap();
        let created = if files.contains_key(path) { Created::Exists } else { Created::New };
        files.entry(path.to_owned()).or_insert_with(|| content.to_vec());
        Ok(created)
    }

    fn remove(&self, path: &str) -> Result<(), StorageError> {
        self.count_change()?;
        self.files.lock().unwrap().remove(path);
        Ok(())
    }
}

struct Silent;

impl Reporter for Silent {
    fn note(&self, _: &str) {}
    fn warn(&self, _: &str) {}
    fn begin_step(&self, _: &'static str, _: u64) {}
    fn advance(&self, _: u64) {}
    fn end_step(&self) {}
}

/// The revision that the failure of a restore offers instead.
fn offered_revision(error: &Error) -> Option<u64> {
    let Error::Unrestorable(error) = error else { return None };
    let Some(Fallback::Earlier(last)) = error.fallback else { return None };
    Some(last.revision.0)
}

fn archive(files: &Files, changes_left: Arc<AtomicU32>) -> Arc<Archive> {
    let storage = Memory { files: Arc::clone(files), changes_left };
    Archive::new(Box::new(storage), Keys::default(), Arc::new(Silent))
}

fn reader(files: &Files) -> Arc<Archive> {
    archive(files, Arc::default())
}

fn restore(archive: &Arc<Archive>, target: Target) -> Result<(Replay, Moment), Error> {
    crate::restore(archive, &Catalog::require(archive)?, target, &std::env::temp_dir())
}

/// A cluster whose entry N is applied at the time 10 * N, and makes the revision N.
struct Cluster {
    states: Vec<Store>,
    entries: Vec<FeedEntry>,
}

impl Cluster {
    fn new() -> Cluster {
        let states = vec![Store::new(StoreLimits::default())];
        let mut cluster = Cluster { states, entries: Vec::new() };
        cluster.apply(Action::RaiseLevel(FeatureLevel::SUPPORTED).to_bytes(None));
        cluster
    }

    fn index(&self) -> u64 {
        self.entries.len() as u64
    }

    fn apply(&mut self, payload: bytes::Bytes) {
        let mut store = self.states.last().unwrap().clone();
        store.execute(self.index() + 1, &payload).unwrap().unwrap();
        self.states.push(store);
        self.entries.push(FeedEntry { term: 1, kind: EntryKind::Command, payload });
    }

    fn write(&mut self) {
        let (key, value) = ([b'a' + (self.index() % 3) as u8], self.index().to_le_bytes());
        let operation = Operation::Set { key: &key, value: &value, condition: Condition::None };
        self.apply(Command { session: None, operation }.to_bytes());
    }

    fn moment(&self, index: u64) -> Moment {
        Moment { index, revision: self.states[index as usize].revision(), time_ms: 10 * index }
    }

    fn end(&self) -> ChainEnd {
        let latest = self.moment(self.index());
        ChainEnd { index: latest.index, term: 1, checksum: None, latest, until_ms: latest.time_ms }
    }

    fn expect_restored(&self, archive: &Arc<Archive>, index: u64) {
        let moment = self.moment(index);
        for target in [Target::Revision(moment.revision), Target::Time(moment.time_ms)] {
            let restored = restore(archive, target);
            let (replay, found) = restored.unwrap_or_else(|it| panic!("{target:?}: {it}"));
            assert_eq!(
                (replay.store().try_hash().unwrap(), found),
                (self.states[index as usize].try_hash().unwrap(), moment)
            );
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Start,
    Append,
    UploadBase,
    CommitBase,
    /// Keeps this many milliseconds.
    Expire(u64),
    Gap,
    CrashAfter(u32),
}

/// One `kvctl backup run`.
struct Process {
    archive: Arc<Archive>,
    writer: Writer,
    changes_left: Arc<AtomicU32>,
    uploaded: Option<Base>,
}

impl Process {
    fn start(files: &Files) -> Process {
        let changes_left = Arc::new(AtomicU32::new(u32::MAX));
        let archive = archive(files, Arc::clone(&changes_left));
        let (catalog, settings) = (Catalog::read(&archive).unwrap(), WriterSettings::default());
        let writer = Writer::open(Arc::clone(&archive), "c".into(), catalog, settings).unwrap();
        Process { archive, writer, changes_left, uploaded: None }
    }

    fn step(&mut self, step: Step, cluster: &Cluster) -> Result<(), Error> {
        let Some(end) = self.writer.end() else { return self.writer.begin_chain(cluster.end()) };
        let reached = |base: &mut Base| base.id.index <= end.index;
        match step {
            Step::Start => {}
            Step::Append => {
                let entries = cluster.entries[end.index as usize..].to_vec();
                let moments = (end.index + 1..=cluster.index()).map(|it| cluster.moment(it));
                let changes = Changes { entries, moments: moments.collect() };
                self.writer.append(&changes, cluster.end())?;
            }
            Step::UploadBase => self.upload(cluster)?,
            Step::CommitBase => {
                self.uploaded.take_if(reached).map_or(Ok(()), |it| self.writer.commit_base(it))?;
            }
            Step::Expire(_) if self.uploaded.is_some() => {}
            Step::Expire(keep_ms) => loop {
                self.writer.expire(cluster.end().until_ms.saturating_sub(keep_ms))?;
                if !self.writer.is_cleaning() {
                    break;
                }
                std::thread::yield_now();
            },
            Step::Gap => {
                self.uploaded.take().map_or(Ok(()), |base| self.writer.commit_base(base))?;
                self.writer.end_chain()?;
            }
            Step::CrashAfter(changes) => self.changes_left.store(changes, Relaxed),
        }
        Ok(())
    }

    fn upload(&mut self, cluster: &Cluster) -> Result<(), Error> {
        self.writer.append_empty()?;
        let id = BaseId { index: cluster.index(), segment: self.writer.begin_base() };
        let mut state = Vec::new();
        cluster.states.last().unwrap().write_snapshot(&mut state).unwrap();
        let member = Member { id: NodeId::new("s1").unwrap(), incarnation: Incarnation(1) };
        let members = Configuration::new(vec![Voter { member, address: "h:1".into() }]).unwrap();
        let base = Base {
            id,
            moment: cluster.moment(id.index),
            term: 1,
            configuration: BASE64_STANDARD.encode(members.encode()),
            parts: 2,
            bytes: state.len() as u64,
            recipients: Vec::new(),
        };
        for (id, part) in base.part_ids().zip(state.chunks(state.len().div_ceil(2))) {
            let mut file = Vec::new();
            self.archive.encode((id, "c"), &(), part, &mut file)?;
            self.archive.create(id, &file)?;
        }
        self.uploaded = Some(base);
        Ok(())
    }
}

/// The log indexes that the archive claims to restore.
fn restorable(files: &Files) -> Vec<u64> {
    let archive = reader(files);
    let catalog = Catalog::read(&archive).unwrap();
    let ranges = catalog.iter().flat_map(|it| it.ranges(&archive).unwrap());
    ranges.flat_map(|range| range.first.index..=range.last.index).collect()
}

fn steps() -> impl Strategy<Value = Vec<(bool, Step)>> {
    let step = prop_oneof![
        2 => Just(Step::Start),
        8 => Just(Step::Append),
        4 => Just(Step::UploadBase),
        8 => Just(Step::CommitBase),
        4 => (0..200u64).prop_map(Step::Expire),
        1 => Just(Step::Gap),
        1 => (0..8u32).prop_map(Step::CrashAfter),
    ];
    prop::collection::vec((prop::bool::weighted(0.1), step), 80)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(sweep::size(100, 15)))]

    #[test]
    fn two_writers_that_crash_never_lose_a_kept_moment(steps in steps()) {
        let (files, mut cluster) = (Files::default(), Cluster::new());
        let (mut processes, mut kept) = ([None, None], Vec::new());
        for (is_second, step) in steps {
            cluster.write();
            let process: &mut Option<Process> = &mut processes[usize::from(is_second)];
            process.take_if(|_| matches!(step, Step::Start));
            if process.get_or_insert_with(|| Process::start(&files)).step(step, &cluster).is_err() {
                *process = None;
            }
            if let Step::Expire(keep_ms) = step {
                kept.retain(|index| 10 * index + keep_ms >= cluster.end().until_ms);
            }
            let now = restorable(&files);
            prop_assert!(kept.iter().all(|it| now.contains(it)), "{step:?}: {kept:?}, {now:?}");
            kept = now;
        }
        let archive = reader(&files);
        prop_assert_eq!(verify(&archive).unwrap().problems, []);
        kept.into_iter().step_by(3).for_each(|index| cluster.expect_restored(&archive, index));
    }
}

/// An archive with two bases.
fn example() -> (Files, Cluster, Process) {
    let (files, mut cluster) = (Files::default(), Cluster::new());
    let mut process = Process::start(&files);
    let round = [Step::UploadBase, Step::Append, Step::CommitBase, Step::Append, Step::Append];
    for step in [&[Step::Start], &round[..], &round, &[Step::Expire(1000)]].concat() {
        cluster.write();
        process.step(step, &cluster).unwrap();
    }
    (files, cluster, process)
}

#[test]
fn retention_deletes_old_files_and_abandoned_parts() {
    let (files, cluster, mut process) = example();
    process.step(Step::UploadBase, &cluster).unwrap();
    assert_eq!(restorable(&files), Vec::from_iter(3..=12));
    Process::start(&files).step(Step::Expire(50), &cluster).unwrap();
    assert_eq!(restorable(&files), Vec::from_iter(8..=12));
    let files = files.lock().unwrap();
    let count = |directory| files.keys().filter(|path| path.starts_with(directory)).count();
    assert_eq!([count("bases/"), count("parts/"), count("log/")], [1, 2, 9]);
}

#[test]
fn an_archive_without_a_period_gets_the_default_only_if_that_has_pruned_it() {
    let days = |count: u64| Duration::from_hours(24 * count);
    let mut catalog = Catalog::require(&reader(&example().0)).unwrap();
    assert_eq!(stored_period(None), Some(days(7)));
    let end_ms = catalog.head.1.end.until_ms;
    for (age, period) in [(0, None), (6, None), (7, Some(days(7))), (8, None)] {
        catalog.head.1.end.until_ms = end_ms + days(age).as_millis() as u64;
        assert_eq!(stored_period(Some(&catalog)), period, "{age} days");
    }
    catalog.head.1.end.until_ms = end_ms + days(7).as_millis() as u64;
    catalog.bases[0].id.segment = SegmentId::FIRST;
    assert_eq!(stored_period(Some(&catalog)), None);
    catalog.head.1.settings.keep_seconds = Some(days(30).as_secs());
    assert_eq!(stored_period(Some(&catalog)), Some(days(30)));
}

#[test]
fn damage_to_any_file_is_reported_with_a_revision_that_can_be_restored() {
    let (intact, cluster, _) = example();
    let intact = intact.lock().unwrap().clone();
    let damages: [fn(&mut Vec<u8>) -> bool; 4] = [
        |_| false,
        |file| file.pop().is_some(),
        |file| file.get_mut(40).map(|byte| *byte ^= 1).is_some(),
        |file| !std::mem::take(file).is_empty(),
    ];
    let last_segment = intact.keys().rfind(|path| path.starts_with("log/")).unwrap();
    for (path, damage) in intact.keys().flat_map(|path| damages.map(|damage| (path, damage))) {
        let mut files = intact.clone();
        files.retain(|name, file| name != path || damage(file));
        // Nothing refers to the last segment, so its loss only makes the archive shorter.
        if !files.contains_key(last_segment) {
            continue;
        }
        let archive = reader(&Arc::new(Mutex::new(files)));
        let findings = verify(&archive).unwrap();
        let problems = Vec::from_iter(findings.problems.iter().map(ToString::to_string));
        assert!(problems.len() == 1 && problems[0].starts_with(path), "{path}: {problems:?}");
        let claimed = findings.ranges.iter().flat_map(|it| it.first.index..=it.last.index);
        claimed.for_each(|index| cluster.expect_restored(&archive, index));
        match restore(&archive, Target::Latest) {
            Ok((_, moment)) => assert_eq!(moment.index, 12, "{path}"),
            Err(failure) => {
                let named = offered_revision(&failure);
                assert_eq!(named, findings.ranges.last().map(|it| it.last.index), "{failure}");
            }
        }
    }
}

#[test]
fn retention_keeps_an_older_base_in_place_of_a_damaged_one() {
    let (files, cluster, mut process) = example();
    let is_part = |file: &(&String, &mut Vec<u8>)| file.0.starts_with("parts/");
    files.lock().unwrap().iter_mut().rfind(is_part).unwrap().1.pop();
    process.step(Step::Expire(0), &cluster).unwrap();
    cluster.expect_restored(&reader(&files), 12);
}

#[test]
fn a_writer_that_was_paused_cannot_reuse_the_names_of_expired_segments() {
    let (files, mut cluster) = (Files::default(), Cluster::new());
    let (mut before_first, mut after_first) = (Process::start(&files), Process::start(&files));
    after_first.step(Step::Start, &cluster).unwrap();
    let mut current = Process::start(&files);
    for step in [Step::Append, Step::UploadBase, Step::Append, Step::CommitBase, Step::Expire(0)] {
        cluster.write();
        current.step(step, &cluster).unwrap();
    }
    for paused in [&mut after_first, &mut before_first] {
        let failure = paused.step(Step::Append, &cluster).unwrap_err();
        assert!(failure.to_string().contains("another process"), "{failure}");
    }
    assert_eq!(verify(&reader(&files)).unwrap().problems, []);
}

#[test]
fn the_latest_state_is_never_one_before_a_gap() {
    let (files, mut cluster, mut process) = example();
    for step in [Step::Gap, Step::Start, Step::UploadBase, Step::Append, Step::CommitBase] {
        let failure = restore(&reader(&files), Target::Latest).err();
        assert!(matches!(step, Step::Gap | Step::Start) || failure.is_some(), "{step:?}");
        cluster.write();
        process.step(step, &cluster).unwrap();
    }
    process.step(Step::Append, &cluster).unwrap();
    let mut paths = Vec::from_iter(files.lock().unwrap().keys().cloned());
    paths.retain(|path| path.starts_with("bases/"));
    files.lock().unwrap().remove(paths.last().unwrap());
    let failure = restore(&reader(&files), Target::Latest).unwrap_err();
    assert!(failure.to_string().contains("is missing"), "{failure}");
    assert_eq!(offered_revision(&failure), Some(12));
}

#[test]
fn another_cluster_cannot_write_to_an_archive() {
    let (files, ..) = example();
    let before = files.lock().unwrap().clone();
    let archive = archive(&files, Arc::new(u32::MAX.into()));
    let catalog = Catalog::read(&archive).unwrap();
    let opened = Writer::open(archive, "other".into(), catalog, WriterSettings::default());
    assert!(opened.err().unwrap().to_string().contains("archive of another cluster"));
    assert_eq!(*files.lock().unwrap(), before);
}
