//! Compares extractions of systematically and randomly damaged logs with what was written.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};

use wal::disk::write_all_at;
use wal::extract::{Certainty, Extracted, Missing, Report};
use wal::sim_disk::{Fault, SECTOR_BYTES, SimDisk};
use wal::{Append, Fsync, Inspector, Item, OpenChecks, Position, Record, Wal};

use crate::bounded::until_error;
use crate::harness::{Harness, Model, Random, for_seeds, observe, options};
use crate::sample::{append, entry, metadata};

pub(crate) const FIRST: &str = "0000000000000001.wal";

/// The result of an extraction.
pub(crate) struct Outcome {
    pub(crate) entries: BTreeMap<u64, Extracted>,
    pub(crate) report: Report,
}

/// Extracts a log, and checks that the entries ascend and agree with the report.
pub(crate) fn extract(medium: &SimDisk) -> Outcome {
    extract_with_floor(medium, None)
}

pub(crate) fn extract_with_floor(medium: &SimDisk, floor: Option<u64>) -> Outcome {
    let inspector = Inspector::open(medium.disk()).unwrap().with_floor(floor);
    let extraction = inspector.extract().unwrap();
    let report = extraction.report().clone();
    let entries: Vec<Extracted> = extraction.map(Result::unwrap).collect();
    let announced = report
        .readable
        .iter()
        .flat_map(|range| range.indexes.clone().map(|index| (index, range.certainty)));
    assert!(announced.eq(entries.iter().map(|it| (it.entry.index, it.certainty))), "{report}");
    assert!(entries.is_sorted_by(|one, next| one.entry.index < next.entry.index), "{report}");
    assert_eq!(report.entry_count(), entries.len() as u64);
    Outcome { entries: entries.into_iter().map(|it| (it.entry.index, it)).collect(), report }
}

impl Outcome {
    /// Checks the promise of each certainty, and that no entry is missing without a report.
    pub(crate) fn assert_truthful(&self, model: &Model, story: &str) {
        let report = &self.report;
        for (index, Extracted { entry, certainty, .. }) in &self.entries {
            let current = model.entries.get(index);
            let is_right = match certainty {
                Certainty::Certain => current == Some(entry),
                Certainty::MaybeDropped => current == Some(entry) || *index <= model.start.index,
                _ => true,
            };
            assert!(is_right, "{story}: entry {index} is wrong\n{report}");
        }
        for (index, entry) in &model.entries {
            let found = self.entries.get(index).map(|it| &it.entry);
            if found == Some(entry) {
                continue;
            }
            // A gap that lost later entries can also have lost the replacement of this one.
            let is_stale = found.is_some();
            let is_reported = report.gaps.iter().any(|gap| match &gap.missing {
                Missing::Range(indexes) if is_stale => index < indexes.start(),
                Missing::Range(indexes) | Missing::Withheld(indexes) => indexes.contains(index),
                Missing::From(first) => is_stale || first <= index,
                Missing::Unknown => is_stale,
                _ => false,
            });
            assert!(is_reported, "{story}: entry {index} is silently missing\n{report}");
        }
        if report.metadata_certainty == Certainty::Certain {
            assert_eq!(report.metadata, model.metadata, "{story}\n{report}");
        }
    }

    /// Checks that the result is exactly the model, and that all of it is certain.
    pub(crate) fn assert_complete(&self, model: &Model, story: &str) {
        let report = &self.report;
        let entries = self.entries.values().map(|it| (&it.entry, it.certainty));
        let expected = model.entries.values().map(|entry| (entry, Certainty::Certain));
        assert!(entries.eq(expected), "{story}\n{report}");
        let metadata = (report.metadata, report.metadata_certainty);
        assert_eq!(metadata, (model.metadata, Certainty::Certain), "{story}\n{report}");
    }

    /// Checks that every current entry outside the damaged batches is returned.
    fn assert_only_lost(&self, model: &Model, batches: &[Batch], damaged: &[Place], story: &str) {
        let mut homes = BTreeMap::new();
        for batch in batches {
            homes.extend(batch.payloads.iter().map(|(index, _)| (*index, batch)));
        }
        for (index, entry) in &model.entries {
            if !damaged.iter().any(|place| homes[index].overlaps(place)) {
                let found = self.entries.get(index).map(|it| &it.entry);
                assert_eq!(found, Some(entry), "{story}\n{}", self.report);
            }
        }
    }
}

/// A file name and a byte range.
type Place = (String, Range<u64>);

/// The location of a batch and of its payloads.
pub(crate) struct Batch {
    pub(crate) file: String,
    pub(crate) bytes: Range<u64>,
    pub(crate) payloads: Vec<(u64, Range<u64>)>,
}

impl Batch {
    fn overlaps(&self, (file, bytes): &Place) -> bool {
        self.file == *file && self.bytes.start < bytes.end && bytes.start < self.bytes.end
    }
}

/// All batches of an intact log, in the order of writing.
pub(crate) fn batches(medium: &SimDisk) -> Vec<Batch> {
    let (mut batches, mut file) = (Vec::<Batch>::new(), String::new());
    let visit = |item| {
        match item {
            Item::Segment { sequence, .. } => file = format!("{sequence:016x}.wal"),
            Item::Batch { offset, bytes, .. } => {
                let (file, bytes) = (file.clone(), offset..offset + bytes);
                batches.push(Batch { file, bytes, payloads: Vec::new() });
            }
            Item::Record(Record::Entry { position, offset, bytes, .. }) => {
                batches.last_mut().unwrap().payloads.push((position.index, offset..offset + bytes));
            }
            _ => {}
        }
        ControlFlow::Continue(())
    };
    Inspector::open(medium.disk()).unwrap().dump(visit).unwrap();
    batches
}

pub(crate) fn flip(medium: &SimDisk, file: &str, offset: u64, bit: u64) {
    assert!(medium.corrupt(file, |contents| contents[offset as usize] ^= 1 << bit));
}

/// A closed log with a reset, prefix drops, and truncations within and across segments. All
/// entries have the same term, so only the payload distinguishes a replaced entry.
fn eventful_log() -> (SimDisk, Model) {
    let medium = SimDisk::new();
    let mut wal = Wal::create(medium.disk(), options(4096)).unwrap();
    let mut obsolete = Vec::new();
    for step in 0..22_u64 {
        let last = wal.last().index;
        let reset = (step == 2).then(|| Position::new(2, 1));
        let cut = [(6, 2), (9, 1), (14, 9), (19, 3)].into_iter().find(|(at, _)| *at == step);
        let truncate_after = cut.map(|(_, count)| last - count);
        let first = reset.map(|it| it.index).or(truncate_after).unwrap_or(last) + 1;
        let count = if step == 9 { 0 } else { 3 };
        let entries = (first..first + count).map(|index| entry(index, 1, 30 + step as usize));
        let metadata = if step % 4 == 0 { metadata(step) } else { None };
        let _ = wal
            .stage(Append { metadata, reset, truncate_after, ..append(entries.collect()) })
            .unwrap();
        if step == 8 || step == 20 {
            let _ = wal.drop_prefix(wal.log_start().index + 2).unwrap();
        }
        let _ = wal.commit().unwrap();
        obsolete = medium.contents(FIRST).unwrap_or(obsolete);
    }
    let model = observe(&wal);
    wal.close().unwrap();
    // A crash can leave the segment that the reset made obsolete.
    write_all_at(&*medium.disk().create(FIRST).unwrap(), &obsolete, 0).unwrap();
    assert_eq!(medium.files().len(), 3);
    (medium, model)
}

#[test]
fn no_flipped_bit_costs_more_than_its_batch_or_makes_a_wrong_entry_certain() {
    let (medium, model) = eventful_log();
    let batches = batches(&medium);
    let intact = extract(&medium);
    intact.assert_complete(&model, "intact");
    assert_eq!(intact.report.gaps, []);
    for batch in &batches {
        for offset in sweep::sample(batch.bytes.clone(), 4) {
            let payload = batch.payloads.iter().find(|(_, bytes)| bytes.contains(&offset));
            let is_header = offset < batch.bytes.start + 32;
            for bit in (0..8).filter(|bit| is_header || offset % 8 == *bit) {
                let story = format!("{}, byte {offset}, bit {bit}", batch.file);
                flip(&medium, &batch.file, offset, bit);
                let outcome = extract(&medium);
                flip(&medium, &batch.file, offset, bit);
                outcome.assert_truthful(&model, &story);
                let place = (batch.file.clone(), offset..offset + 1);
                outcome.assert_only_lost(&model, &batches, &[place], &story);
                let mut certainties = outcome.entries.values().map(|it| it.certainty);
                assert!(certainties.all(|it| it != Certainty::MaybeReplaced), "{story}");
                if is_header {
                    outcome.assert_complete(&model, &story);
                } else if let Some((index, _)) = payload {
                    let mut rest = model.clone();
                    rest.entries
                        .retain(|other, _| other != index || outcome.entries.contains_key(other));
                    outcome.assert_complete(&rest, &story);
                }
            }
        }
    }
}

#[test]
fn no_flipped_bit_in_a_segment_header_costs_an_entry() {
    let (medium, model) = eventful_log();
    for file in medium.files() {
        for bit in 0..64 * 8 {
            flip(&medium, &file, bit / 8, bit % 8);
            extract(&medium).assert_complete(&model, &format!("{file}, bit {bit}"));
            flip(&medium, &file, bit / 8, bit % 8);
        }
    }
}

#[test]
fn erased_batches_never_make_a_replaced_or_dropped_entry_certain() {
    let (medium, model) = eventful_log();
    let batches = batches(&medium);
    let mut stale = 0;
    // The close record stays, because an erased end cannot be distinguished from an earlier end.
    for erased in (1..=3).flat_map(|count| batches[..batches.len() - 1].windows(count)) {
        let medium = medium.fork();
        let places: Vec<Place> =
            erased.iter().map(|it| (it.file.clone(), it.bytes.clone())).collect();
        for (file, bytes) in &places {
            medium.corrupt(file, |it| it[bytes.start as usize..bytes.end as usize].fill(0));
        }
        let (outcome, story) = (extract(&medium), format!("{places:?}"));
        outcome.assert_truthful(&model, &story);
        outcome.assert_only_lost(&model, &batches, &places, &story);
        let returned = outcome.entries.iter();
        stale += returned.filter(|(index, it)| model.entries.get(index) != Some(&it.entry)).count();
    }
    assert!(stale > 0, "some gaps hide a truncation");
}

/// Damages a random place, except for the header of the last batch.
fn damage(medium: &SimDisk, batches: &[Batch], random: &mut Random) -> Place {
    let (last, others) = batches.split_last().unwrap();
    let batch = &others[random.below(others.len() as u64) as usize];
    let file = batch.file.clone();
    let start = batch.bytes.start + random.edge(batch.bytes.end - batch.bytes.start - 1);
    let limit = if file == last.file { last.bytes.start } else { 4096 };
    let end = limit.min(start + 1 + random.edge(700));
    let range = |it: &Vec<u8>| (start as usize).min(it.len())..(end as usize).min(it.len());
    let bytes = match random.below(8) {
        0 if file != last.file => {
            medium.destroy(&file);
            0..u64::MAX
        }
        1 => {
            medium.corrupt(&file, |contents| contents.truncate(start as usize));
            start..u64::MAX
        }
        2 | 3 => {
            let sector = start / SECTOR_BYTES;
            medium.spoil_sector(&file, sector);
            sector * SECTOR_BYTES..(sector + 1) * SECTOR_BYTES
        }
        kind => {
            medium.corrupt(&file, |contents| {
                let range = range(contents);
                contents[range].fill_with(|| if kind == 4 { 0 } else { random.draw() as u8 });
            });
            start..end
        }
    };
    (file, bytes)
}

#[test]
fn random_damage_to_random_logs_is_reported_truthfully() {
    for_seeds(150, |seed| {
        let mut random = Random::new(seed);
        let mut harness = Harness::create(4096);
        for _ in 0..20 + random.below(100) {
            harness.step(&mut random).unwrap();
        }
        harness.commit().unwrap();
        harness.wal.take().unwrap().close().unwrap();
        let Harness { medium, model, .. } = harness;
        let medium = medium.fork();
        extract(&medium).assert_complete(&model, "intact");
        let batches = batches(&medium);
        let close = batches.last().unwrap();
        // A full segment has no close record, and its last batch is then not proven to be durable.
        let rounds = if close.bytes.end - close.bytes.start == 40 { 20 } else { 0 };
        for _ in 0..rounds {
            let medium = medium.fork();
            let count = 1 + random.below(3);
            let places: Vec<Place> =
                (0..count).map(|_| damage(&medium, &batches, &mut random)).collect();
            let (outcome, story) = (extract(&medium), format!("{places:?}"));
            // A segment without any readable batch looks like a spare if zeros precede it.
            let hits = |offset: u64| {
                let header = Batch {
                    file: close.file.clone(),
                    bytes: offset..offset + 32,
                    payloads: Vec::new(),
                };
                places.iter().any(|place| header.overlaps(place))
            };
            if count == 1 || !(hits(64) && hits(close.bytes.start)) {
                outcome.assert_truthful(&model, &story);
            }
            // Without any intact segment header, the log id is unknown.
            if places.iter().all(|(_, bytes)| bytes.start >= 64) {
                outcome.assert_only_lost(&model, &batches, &places, &story);
            }
        }
    });
}

#[test]
fn after_a_power_failure_extraction_returns_at_least_what_opening_returns() {
    for_seeds(300, |seed| {
        let mut random = Random::new(seed);
        let mut options = options(4096);
        options.fsync = if seed % 2 == 0 { Fsync::Always } else { Fsync::UnsafeNever };
        let mut harness = Harness::with(options.clone());
        harness.medium.inject(random.below(150), None, Fault::PowerOff);
        until_error(|| harness.step(&mut random));
        harness.wal = None;
        harness.medium.crash(random.draw());
        let crashed = harness.medium.fork();
        let (wal, _) = Wal::open(harness.medium.disk(), options, OpenChecks::default()).unwrap();
        let opened = observe(&wal);
        for floor in [None, Some(opened.last().index)] {
            let outcome = extract_with_floor(&crashed, floor);
            outcome.assert_truthful(&opened, &format!("floor {floor:?}"));
            for (index, entry) in &opened.entries {
                let found = outcome.entries.get(index).map(|it| &it.entry);
                assert_eq!(found, Some(entry), "floor {floor:?}\n{}", outcome.report);
            }
        }
    });
}
