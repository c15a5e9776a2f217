//! Value files: their tiny settings, how the checks read them, and their scrubbing and repair.
//!
//! Faults and damage affect only the reads of a server itself. The checks read an undamaged copy of
//! each file, so they can compare every value with the model at any time. They still require that
//! the server has the file.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use kvstore::store::{KeyRange, KeyVersion, Order, Record, Store, View};
use kvstore::value_files::{ValueOptions, ValueUsage};
use model::InterceptedDisk;
use wal::disk::write_all_at;
use wal::sim_disk::{Random, SimDisk};
use wal::{Disk, File};

use super::plan::FaultKind;
use super::rng::RandomExt;
use super::world::World;
use crate::check::Broken;

const DIRECTORY: &str = "snapshots/";

/// A value takes about 50 bytes with its record, so a file has between 2 and 40 of them.
pub(super) fn draw_options(rng: &mut Random) -> ValueOptions {
    ValueOptions {
        inline_bytes_max: rng.pick(&[0, 0, 2]),
        file_bytes: rng.pick(&[100, 400, 400, 2000]),
        cache_bytes: rng.pick(&[0, 0, 200, 5000]),
        load_attempts_max: rng.pick(&[2, 40]),
        ..ValueOptions::default()
    }
}

/// A version with its value, for a check.
pub(crate) fn loaded(record: &Record) -> KeyVersion {
    record.load().expect("a server has the files of its values").entry().into()
}

/// The versions in a range, for a check.
pub(crate) fn loaded_range(view: &View, range: &KeyRange) -> Vec<KeyVersion> {
    view.scan_records(range, Order::Ascending).filter_map(|it| it.record).map(loaded).collect()
}

/// Directs the reads of one server's value files.
#[derive(Clone, Default)]
pub(super) struct ValueReads {
    is_server_reading: Arc<AtomicBool>,
    /// The name of a file follows from its content, so a copy is never outdated.
    undamaged: SimDisk,
}

impl ValueReads {
    /// The disk that the server gets.
    pub(super) fn disk(&self, medium: &SimDisk) -> Arc<dyn Disk> {
        let (reads, owned) = (self.clone(), medium.clone());
        let open = move |disk: &dyn Disk, name: &str| match reads.is_server_reading.load(Relaxed) {
            true => disk.open(name),
            false => reads.open_undamaged(&owned, name),
        };
        InterceptedDisk::around(medium.disk(), Arc::new(open))
    }

    /// Runs code of the server, whose reads meet the faults of its disk.
    pub(super) fn as_server<T>(&self, run: impl FnOnce() -> T) -> T {
        self.is_server_reading.store(true, Relaxed);
        let result = run();
        self.is_server_reading.store(false, Relaxed);
        result
    }

    /// Must be called before a file is damaged.
    pub(super) fn preserve(&self, medium: &SimDisk, path: &str) {
        if let Some(name) = path.strip_prefix(DIRECTORY).filter(|name| name.ends_with(".data")) {
            self.open_undamaged(medium, name).expect("the file exists");
        }
    }

    fn open_undamaged(&self, medium: &SimDisk, name: &str) -> io::Result<Box<dyn File>> {
        let set_aside =
            || medium.contents(&format!("{DIRECTORY}{}", name.replace("data", "damaged")));
        let content = medium.contents(&format!("{DIRECTORY}{name}")).or_else(set_aside);
        let (content, copies) = (content.ok_or(io::ErrorKind::NotFound)?, self.undamaged.disk());
        copies.open(name).or_else(|_| {
            let copy = copies.create(name)?;
            write_all_at(&*copy, &content, 0).map(|()| copy)
        })
    }
}

/// How often each case occurred.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ValueCounts {
    checkpoints: u64,
    after_a_collection: u64,
    loaded_checkpoints: u64,
    refused_reads: u64,
    repairs: u64,
}

impl ValueCounts {
    pub(super) fn on_snapshot(&mut self, image: &Store) {
        self.checkpoints += u64::from(usage(image).files > 0);
        self.after_a_collection += u64::from(usage(image).collected_bytes > 0);
    }

    pub(super) fn on_restored(&mut self, store: &Store) {
        self.loaded_checkpoints += u64::from(usage(store).files > 0);
    }

    pub(super) fn named(&self) -> [(&'static str, u64); 5] {
        [
            ("checkpoint_with_value_files", self.checkpoints),
            ("checkpoint_after_a_collection", self.after_a_collection),
            ("checkpoint_loaded", self.loaded_checkpoints),
            ("damaged_value_is_not_served", self.refused_reads),
            ("damaged_value_repaired", self.repairs),
        ]
    }
}

fn usage(store: &Store) -> ValueUsage {
    store.value_files().map(|files| files.usage()).unwrap_or_default()
}

impl World {
    /// A server that may be damaged reads its values, and may get copies of the damaged ones.
    pub(super) fn scrub_values(&mut self, server: usize) -> Result<(), Broken> {
        let it = &self.servers[server];
        let Some(store) = it.process.as_ref().and_then(|process| process.store()).cloned() else {
            return Ok(());
        };
        let (reads, view) = (it.value_reads.clone(), store.view());
        for record in
            view.scan_records(&KeyRange::all(), Order::Ascending).filter_map(|it| it.record)
        {
            let expected = loaded(record);
            let Ok(read) = reads.as_server(|| record.load()) else {
                self.checks.values.refused_reads += 1;
                continue;
            };
            if read.entry().value != expected.value {
                let what =
                    format!("s{} reads {:?} instead of {expected:?}", server + 1, read.entry());
                self.checks
                    .switches
                    .judge(Err(Broken::new("a damaged value is not served", what)))?;
            }
        }
        if let Some(files) = store.value_files() {
            let (first, mut previous) = (files.file_after(None).map(|it| it.id()), None);
            while let Some(file) = files.file_after(previous)
                && (previous.is_none() || Some(file.id()) != first)
            {
                previous = Some(file.id());
                // The file is now marked, and a checkpoint replaces it.
                let _ = reads.as_server(|| file.verify());
            }
        }
        if self.has_no_faults || self.rng.fault(FaultKind::BitFlip).permille(700) {
            store.damaged_versions().iter().for_each(|version| self.repair(server, version));
        }
        self.wake(server);
        Ok(())
    }

    fn repair(&mut self, server: usize, version: &Record) {
        let name = version.value_name();
        let mut others = self.servers.iter().filter(|other| other.number != server);
        let is_repaired = others.any(|other| {
            let view = other.process.as_ref().and_then(|it| it.store()).map(Store::view);
            let copy = view.as_ref().and_then(|view| view.find_version(&name));
            // A wrong copy must be refused.
            copy.is_some_and(|copy| version.repair(b"?") || version.repair(&loaded(copy).value))
        });
        self.checks.values.repairs += u64::from(is_repaired);
    }
}
