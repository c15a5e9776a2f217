//! Reads what etcd has left on one member's disk, and converts it to a store.

use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use etcdfile::bolt::{self, Database};
use etcdfile::wal::{self, ConfState, Log};
use kvhttp::replay::{Logged, ReplayError, Request, Rules, V2Request};
use kvstore::store::{Alarm, AlarmKind, Conversion, ConversionError, EntryRef, Ttl};
use prost::Message;
use raft::takeover::Quorums;

use super::directory::Directory;
use super::error::Error;
use super::members::{CONF_CHANGE, Membership, saved_members};
use super::v2_keys::{SavedNode, V2Keys, saved_keys};
use crate::database::KeyIndex;
use crate::database::contents::{self, Buckets, Contents, Member, Tables};
use crate::database::live::LiveBuckets;

/// What makes etcd apply the rest of its log, so that nothing is left to replay.
pub(super) const DRAIN: &str =
    "start etcd on this member, and stop it with SIGTERM once it has caught up";

/// etcd's database, which is locked unless etcd is running.
#[derive(Debug)]
pub(super) struct Lock {
    file: File,
    pub(super) is_etcd_running: bool,
}

impl Lock {
    pub(super) fn take(directory: &Directory) -> Result<Lock, Error> {
        let path = directory.snap().join("db");
        let file = File::open(&path).map_err(|error| Error::file("read", &path, &error))?;
        match file.try_lock() {
            Ok(()) => Ok(Lock { file, is_etcd_running: false }),
            Err(TryLockError::WouldBlock) => Ok(Lock { file, is_etcd_running: true }),
            Err(TryLockError::Error(error)) => Err(Error::file("lock", &path, &error)),
        }
    }
}

/// The files of a member. Its keys are [read](Self::read_keys) separately.
#[derive(Debug)]
pub(super) struct Source {
    database: (File, PathBuf),
    pub(super) contents: Contents,
    /// Its entries after the database have moved to `requests`.
    pub(super) log: Log,
    /// Each with its index, and the alarm that is active when it is applied.
    requests: Vec<(u64, Box<Request>, Option<AlarmKind>)>,
    /// The alarms after the last entry.
    pub(super) alarms: BTreeSet<Alarm>,
    is_live: bool,
    pub(super) members: Vec<Member>,
    pub(super) quorums: Quorums,
    /// Each reason to refuse this data, as a sentence with its remedy.
    pub(super) problems: Vec<String>,
}

impl Source {
    /// Fails only if a file is damaged.
    pub(super) fn read(directory: &Directory, lock: &Lock) -> Result<Source, Error> {
        let is_live = lock.is_etcd_running;
        let path = directory.snap().join("db");
        let file = lock.file.try_clone().map_err(|error| Error::file("read", &path, &error))?;
        let mut database = (file, path);
        let applied = with_tables(&database, is_live, contents::applied_index)?;
        let log = read_log(directory, applied)?;
        // A follower acknowledges a snapshot before that replaces its database.
        if log.snapshot.index > applied && !is_live {
            let path = directory.snap().join(format!("{:016x}.snap.db", log.snapshot.index));
            database = (File::open(&path).map_err(|error| damaged(&path, &error))?, path);
        }
        let contents = with_tables(&database, is_live, Contents::read_without_keys)?;
        let contents = contents.ok_or_else(|| damaged(&database.1, &"it lacks etcd's buckets"))?;
        let applied = if is_live { applied } else { contents.index.unwrap_or(0) };
        if applied < log.snapshot.index && !is_live {
            return Err(damaged(&database.1, &"it is older than the last snapshot in the log"));
        }
        let mut problems = Vec::from_iter(contents.version.as_deref().and_then(version_problem));
        let (at_snapshot, v2_store) = read_snapshot_file(directory, &log)?;
        let saved = v2_store.and_then(|json| saved_keys(&json));
        let records = saved.as_deref().ok().and_then(saved_members);
        problems.extend(v2_problem(saved, &log, contents.version.as_deref()));
        let mut members =
            Membership::new(at_snapshot, records, (&contents, applied), log.state.commit);
        members.name_initial_members(&log.earlier_changes, &contents.members);
        let (quorums, alarms) = (Quorums(Vec::new()), contents.alarms.clone());
        let mut source = Source {
            database,
            contents,
            log,
            requests: Vec::new(),
            alarms,
            is_live,
            members: Vec::new(),
            quorums,
            problems,
        };
        source.decode_entries(members, applied);
        Ok(source)
    }

    fn decode_entries(&mut self, mut members: Membership, applied: u64) {
        let mut first_error = None;
        for entry in &mut self.log.entries {
            let error = match entry.kind {
                CONF_CHANGE => members
                    .apply(entry)
                    .is_none()
                    .then(|| "it is an unknown change of the members".to_owned()),
                wal::NORMAL => match Logged::decode(&std::mem::take(&mut entry.data)) {
                    Ok(Logged::Nothing) => None,
                    Ok(Logged::Attributes(id, attributes)) => {
                        members.publish(id, attributes);
                        None
                    }
                    // etcd 3.4 does not count these in its index, so its bucket may be ahead.
                    Ok(Logged::Alarm(change)) => {
                        change.apply(&mut self.alarms);
                        None
                    }
                    _ if entry.index <= applied => None,
                    Ok(Logged::ClusterVersion(version)) => version_problem(&version),
                    Ok(Logged::Request(request)) => {
                        let alarm = self.alarms.last().map(|alarm| alarm.kind);
                        self.requests.push((entry.index, request, alarm));
                        None
                    }
                    Err(error) => Some(error.to_string()),
                },
                _ => Some("it has an unknown type".to_owned()),
            };
            first_error = first_error.or(error.map(|error| replay_problem(entry.index, &error)));
        }
        self.problems.extend(first_error);
        (self.members, self.quorums) = members.finish(&mut self.problems);
    }

    /// The last entry that the converted store includes. The database can be ahead of the log.
    pub(super) fn last_index(&self) -> u64 {
        self.log.end().1.max(self.contents.index.unwrap_or(0))
    }

    /// Reads the bucket `key`, and passes each version to `on_version`.
    pub(super) fn read_keys(
        &mut self,
        on_version: impl FnMut(&KeyIndex, EntryRef<'_>),
    ) -> Result<(), Error> {
        with_tables(&self.database, self.is_live, |it| self.contents.read_keys(it, on_version))?;
        let problems = self.contents.findings.problems();
        self.problems.extend(problems.map(|it| it.text_with_remedy()));
        Ok(())
    }

    /// Applies every request that the database lacks. One that was not committed may be applied
    /// too, as by any new leader. The inner error is a problem like those in `problems`.
    pub(super) fn replay(
        &mut self,
        mut conversion: Conversion,
        ttl_min: Ttl,
    ) -> Result<Result<Conversion, String>, Error> {
        let version = self.contents.version.as_deref().and_then(contents::version_numbers);
        for (index, request, alarm) in self.requests.drain(..) {
            let rules = Rules { is_current: version >= Some((3, 7)), ttl_min, alarm };
            match request.apply(&mut conversion, rules) {
                Ok(()) => {}
                Err(ReplayError::Conversion(ConversionError::Scratch(why))) => {
                    return Err(Error::Values(why));
                }
                Err(error) => return Ok(Err(replay_problem(index, &error))),
            }
        }
        // kvctl refuses writes for as long as it lacks space, so it needs no alarm for that.
        let kept = self.alarms.iter().filter(|alarm| alarm.kind != AlarmKind::NoSpace);
        kept.for_each(|alarm| conversion.raise_alarm(*alarm));
        Ok(Ok(conversion))
    }
}

fn replay_problem(index: u64, error: &dyn std::fmt::Display) -> String {
    format!("entry {index} of etcd's log cannot be replayed, because {error}; {DRAIN}")
}

/// The database has no v2 keys. They exist only in the last snapshot and in the log after it.
fn v2_problem(
    saved: Result<Vec<SavedNode>, String>,
    log: &Log,
    version: Option<&str>,
) -> Option<String> {
    let mut keys = match saved.map(V2Keys::new) {
        Ok(keys) => keys,
        // From 3.6 on, etcd does not start with v2 keys.
        Err(_) if version.and_then(contents::version_numbers) >= Some((3, 6)) => return None,
        Err(why) => return Some(V2Keys::unknown(&why)),
    };
    let requests = log.entries.iter().filter(|entry| entry.kind == wal::NORMAL);
    requests.filter_map(|entry| V2Request::key_write(&entry.data)).for_each(|it| keys.apply(&it));
    keys.problem(jiff::Timestamp::now().as_nanosecond())
}

fn version_problem(version: &str) -> Option<String> {
    let is_old = contents::version_numbers(version).is_some_and(|it| (3, 0) < it && it < (3, 4));
    (is_old || !contents::is_known_version(version))
        .then(|| format!("the cluster runs etcd {version}, and kvctl reads the data of 3.4 to 3.7"))
}

fn damaged(path: &Path, what: &dyn std::fmt::Display) -> Error {
    Error::Damaged(path.to_owned(), what.to_string())
}

pub(super) fn with_tables<T>(
    (file, path): &(File, PathBuf),
    is_live: bool,
    read: impl FnOnce(&mut dyn Tables) -> Result<T, bolt::Error>,
) -> Result<T, Error> {
    let open_and_read = || match is_live {
        true => read(&mut LiveBuckets::new(file)?),
        false => read(&mut Buckets::new(Database::open(file, file.metadata()?.len())?)?),
    };
    open_and_read().map_err(|error| damaged(path, &error))
}

fn read_log(directory: &Directory, applied: u64) -> Result<Log, Error> {
    let segments = directory.segments().ok().filter(|segments| !segments.is_empty());
    let segments = segments.ok_or_else(|| Error::NoLog(directory.wal()))?;
    // A running etcd purges old segments, so all are opened before any is read.
    let open = |path: &PathBuf| File::open(path).map_err(|error| damaged(path, &error));
    let files = segments.iter().map(open).collect::<Result<Vec<_>, _>>()?;
    let mut reader = wal::Reader::new(applied).keeping(Logged::is_outside_database);
    for (file, path) in files.into_iter().zip(&segments) {
        let input = BufReader::with_capacity(16 << 10, file);
        let read = reader.read_segment(input, Some(path) == segments.last());
        read.map_err(|error| damaged(path, &error))?;
    }
    reader.finish().map_err(|error| damaged(&directory.wal(), &error))
}

/// A file `TERM-INDEX.snap`.
#[derive(Message)]
struct SnapshotFile {
    #[prost(uint32, tag = "1")]
    checksum: u32,
    /// A [`RaftSnapshot`].
    #[prost(bytes = "bytes", tag = "2")]
    data: Bytes,
}

#[derive(Message)]
struct RaftSnapshot {
    /// The v2 store, as JSON.
    #[prost(bytes = "bytes", tag = "1")]
    v2_store: Bytes,
    #[prost(message, optional, tag = "2")]
    metadata: Option<SnapshotMetadata>,
}

#[derive(Message)]
struct SnapshotMetadata {
    #[prost(message, optional, tag = "1")]
    members: Option<ConfState>,
}

/// The JSON of the v2 store, which is empty before the first snapshot, or why it is unavailable.
type V2Store = Result<Bytes, String>;

/// Returns the members and the v2 store at the last snapshot. Only etcd 3.4 needs the file for the
/// members.
fn read_snapshot_file(directory: &Directory, log: &Log) -> Result<(ConfState, V2Store), Error> {
    let wal::Snapshot { index, term, members } = log.snapshot.clone();
    let path = directory.snap().join(format!("{term:016x}-{index:016x}.snap"));
    let decode = |bytes: Vec<u8>| {
        let SnapshotFile { checksum, data } = SnapshotFile::decode(Bytes::from(bytes))?;
        match crc32c::crc32c(&data) == checksum {
            true => Ok(RaftSnapshot::decode(data)?),
            false => Err(io::Error::other("checksum mismatch")),
        }
    };
    let file = match fs::read(&path).and_then(decode) {
        Ok(file) => file,
        Err(_) if index == 0 => return Ok((members.unwrap_or_default(), Ok(Bytes::new()))),
        Err(error) => {
            let members = members.ok_or_else(|| damaged(&path, &error))?;
            return Ok((members, Err(format!("{} cannot be read: {error}", path.display()))));
        }
    };
    let members = members.or(file.metadata.and_then(|metadata| metadata.members));
    Ok((members.ok_or_else(|| damaged(&path, &"it lists no members"))?, Ok(file.v2_store)))
}
