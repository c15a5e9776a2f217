//! Reads the database of a running etcd, which reuses its pages while they are read.
//!
//! A bucket is read in batches. Each batch starts at the newest root and continues after the last
//! key so far, and counts only if etcd has committed nothing meanwhile. The result is not the state
//! of one moment, which is good enough to check limits and sizes.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;

use etcdfile::bolt::{BucketEntry, Database, Error, Meta};

use crate::database::contents::{Tables, Visit};

/// etcd commits every 100 ms, or after each delete.
const BATCH_BYTES: usize = 256 << 10;
const ATTEMPTS_MAX: u32 = 10_000;

/// The key and the value of each entry.
type Batch = Vec<(Vec<u8>, Vec<u8>)>;

pub(crate) struct LiveBuckets<'a> {
    file: &'a File,
    names: BTreeSet<Vec<u8>>,
}

impl<'a> LiveBuckets<'a> {
    pub(crate) fn new(file: &'a File) -> Result<LiveBuckets<'a>, Error> {
        let names =
            between_commits(file, |database| Ok(database.buckets()?.into_keys().collect()))?;
        Ok(LiveBuckets { file, names })
    }
}

impl Tables for LiveBuckets<'_> {
    fn has(&self, name: &str) -> bool {
        self.names.contains(name.as_bytes())
    }

    fn read(&mut self, name: &str, visit: Visit<'_>) -> Result<(), Error> {
        let mut after = Vec::new();
        loop {
            let batch = between_commits(self.file, |database| read_batch(database, name, &after))?;
            let Some((last, _)) = batch.last() else { return Ok(()) };
            after.clone_from(last);
            for (key, value) in &batch {
                visit(BucketEntry { key, value, offset: 0, is_bucket: false })?;
            }
        }
    }
}

fn read_batch(database: &mut Database<'_>, name: &str, after: &[u8]) -> Result<Batch, Error> {
    let Some(bucket) = database.buckets()?.remove(name.as_bytes()) else { return Ok(Vec::new()) };
    let (mut batch, mut bytes) = (Vec::new(), 0);
    let read = database.for_each_after(bucket, after, |BucketEntry { key, value, .. }| {
        bytes += key.len() + value.len();
        batch.push((key.to_vec(), value.to_vec()));
        // An error is the only way to end the walk.
        if bytes < BATCH_BYTES { Ok(()) } else { Err(io::Error::other("the batch is full").into()) }
    });
    if bytes < BATCH_BYTES { read.map(|()| batch) } else { Ok(batch) }
}

/// Retries `read` until no transaction was committed while it ran.
fn between_commits<T>(
    file: &File,
    read: impl Fn(&mut Database<'_>) -> Result<T, Error>,
) -> Result<T, Error> {
    for _ in 0..ATTEMPTS_MAX {
        let before = Meta::read(file)?.transaction;
        let result = Database::open(file, file.metadata()?.len()).and_then(|mut it| read(&mut it));
        if Meta::read(file)?.transaction == before {
            return result;
        }
    }
    Err(io::Error::other("etcd changes it faster than it can be read; retry later").into())
}
