//! Damage to what a disk holds durably: flipped bits, and writes that were synced and yet are
//! lost or stand somewhere else.
//!
//! No log can tell the loss of its very last write from a write that a power cut tore. So harm
//! comes to what a later, intact batch says was synced before it; and where the end itself is lost,
//! only to entries that the server's floor covers or that most others hold, since a server that has
//! forgotten them may vote for one that never had them.

use std::ops::{ControlFlow, Range};

use raft::node::{Configuration, Index, Member, Position};
use raft::storage::Floor;
use wal::sim_disk::{Fate, SimDisk};
use wal::{Inspector, Item, Record};

use crate::check::Broken;

use super::agenda::SECOND;
use super::budget::{Part, Scar};
use super::happening::Happening;
use super::log_checks::durable_floor;
use super::plan::FaultKind;
use super::rng::RandomExt;
use super::server::number_of;
use super::world::World;

/// Between two parts of a log that are read again.
const SCRUB_EVERY: u64 = SECOND;

/// A stretch of a file.
pub(super) type Stretch = (String, Range<u64>);

/// What of a log may be harmed.
#[derive(Default)]
struct Harmable {
    /// Batches, in the order in which they were written.
    batches: Vec<Stretch>,
    /// Beginnings of segments, up to their first batch.
    heads: Vec<Stretch>,
    /// Payloads of entries that the log still needs.
    payloads: Vec<Stretch>,
}

/// What of the log on a disk a later batch proves to have been synced.
fn harmable(disk: &SimDisk) -> Option<Harmable> {
    let durable = disk.fork();
    durable.crash_with(|_| Fate::Lose);
    let inspector = Inspector::open(durable.disk().subdirectory("log").ok()?).ok()?;
    let mut segment = String::new();
    let mut has_batch = false;
    let mut found = Harmable::default();
    let mut verified = (0, 0);
    let (mut payloads, mut start) = (Vec::new(), 0);
    let dumped = inspector.dump(|item| {
        match item {
            Item::Segment { path, .. } => {
                segment = path;
                has_batch = false;
            }
            Item::Batch { offset, bytes, claims_synced, .. } => {
                if !has_batch {
                    found.heads.push((segment.clone(), 0..offset));
                }
                has_batch = true;
                if claims_synced {
                    verified = (found.batches.len(), found.heads.len());
                }
                found.batches.push((segment.clone(), offset..offset + bytes));
            }
            Item::Record(Record::Entry { position, offset, bytes, .. }) => {
                let stretch = (segment.clone(), offset..offset + bytes);
                payloads.push((found.batches.len(), position.index, stretch));
            }
            Item::Record(Record::Truncate(keep)) => {
                payloads.retain(|(_, index, _)| *index <= keep.index);
            }
            Item::Record(Record::Prefix { start: through, .. }) => start = through.index,
            Item::Record(Record::Reset { position, .. }) => {
                payloads.clear();
                start = position.index;
            }
            _ => {}
        }
        ControlFlow::Continue(())
    });
    dumped.ok()?;
    found.batches.truncate(verified.0);
    found.heads.truncate(verified.1);
    let is_needed =
        |(batch, index, _): &(usize, u64, Stretch)| *batch <= verified.0 && *index > start;
    found.payloads = payloads.into_iter().filter(is_needed).map(|(.., it)| it).collect();
    Some(found)
}

/// A batch of entries alone at the end of a log.
pub(super) struct LastBatch {
    pub(super) stretch: Stretch,
    first: Index,
    claims_synced: bool,
}

/// Whether the log still shows that this damage is corruption once the batches `lost` are gone.
/// Otherwise it looks like a torn write, and the server forgets everything from there on.
fn stays_evident(scar: &Scar, (kept, lost): (&[LastBatch], &[LastBatch])) -> bool {
    let is_lost = |LastBatch { stretch: (file, range), .. }: &LastBatch| {
        *file == scar.file && range.start <= scar.range.start && scar.range.end <= range.end
    };
    let is_evidence = |LastBatch { stretch: (file, range), claims_synced, .. }: &LastBatch| {
        *claims_synced && (file, range.start) >= (&scar.file, scar.range.end)
    };
    !scar.file.starts_with("log/") || lost.iter().any(is_lost) || kept.iter().any(is_evidence)
}

/// The batches at the end of the log on a disk that hold nothing but entries. What else there is, a
/// vote for example, no cluster can bear to lose.
pub(super) fn last_batches(disk: &SimDisk) -> Option<Vec<LastBatch>> {
    let durable = disk.fork();
    durable.crash_with(|_| Fate::Lose);
    let inspector = Inspector::open(durable.disk().subdirectory("log").ok()?).ok()?;
    let mut segment = String::new();
    let mut last: Vec<LastBatch> = Vec::new();
    let dumped = inspector.dump(|item| {
        match item {
            // Behind the last one another may be ready, and empty.
            Item::Segment { path, .. } => segment = path,
            Item::Batch { offset, bytes, first_index, claims_synced, .. } => {
                last.retain(|it| it.stretch.0 == segment);
                let stretch = (segment.clone(), offset..offset + bytes);
                last.push(LastBatch { stretch, first: Index(first_index), claims_synced });
            }
            Item::Record(Record::Entry { .. }) => {}
            _ => last.clear(),
        }
        ControlFlow::Continue(())
    });
    dumped.ok()?;
    Some(last)
}

impl World {
    /// The power goes, and with it some of the last writes to the log, although they were synced.
    /// False if the cluster could not bear that.
    pub(super) fn lose_the_end(&mut self, server: usize) -> Result<bool, Broken> {
        if self.rng.fault(FaultKind::LostEnd).permille(500) {
            self.check_log(server)?;
        }
        Ok(self.zero_last_batches(server))
    }

    fn zero_last_batches(&mut self, server: usize) -> bool {
        let Some(last) = self.lost_without_harm(server) else { return false };
        let batches = last_batches(&self.servers[server].disk).unwrap_or_default();
        let Some(node) = self.servers[server].node() else { return false };
        let start = node.log_start().index.max(node.status().snapshot);
        let configured_at = node.configuration_index();
        let batches: Vec<LastBatch> = batches.into_iter().filter(|it| it.first > start).collect();
        if batches.is_empty() {
            return false;
        }
        let rng = self.rng.fault(FaultKind::LostEnd);
        let lost = rng.between(1, batches.len().min(4) as u64);
        let kept = batches.len() - usize::try_from(lost).unwrap_or(1);
        // The server would return to earlier voters, of which it may be a majority by itself.
        if batches[kept].first <= configured_at {
            return false;
        }
        let floor = match durable_floor(&self.servers[server].disk) {
            Some(Floor::Replicated(floor)) => floor,
            // The server would refuse to start.
            Some(Floor::OnlyCopy(floor)) if floor >= batches[kept].first => return false,
            _ => Position::default(),
        };
        let scars = self.budget.scars(self.servers[server].member());
        if !scars.iter().all(|scar| stays_evident(scar, batches.split_at(kept))) {
            return false;
        }
        self.cut_power(server);
        let it = &self.servers[server];
        for LastBatch { stretch: (file, Range { start, end }), .. } in &batches[kept..] {
            let length = usize::try_from(end - start).unwrap_or_default();
            if it.disk.damage(file, *start, &vec![0; length]) {
                self.budget.forget_damage(it.member(), file, &(*start..*end));
            }
        }
        let (member, first) = (it.member(), batches[kept].first);
        self.budget.lack(member, last);
        self.checks.on_end_lost(member, last);
        self.checks.lost_logs.on_end_lost(member, floor);
        let now = self.now();
        self.trace.tell(now, || format!("s{} has lost {first} to {last}", server + 1));
        true
    }

    /// Where a server's log ends, if the cluster can bear that it forgets entries at its end: all
    /// of them are committed, and its floor covers them or a majority holds them without it.
    fn lost_without_harm(&self, server: usize) -> Option<Index> {
        let node = self.servers[server].node()?;
        let last = node.last();
        let is_settled = !node.is_writing()
            && node.damaged() == 0
            && node.durable() == last.index
            && last.index <= self.checks.committed();
        let holds = |member: Member| {
            let it = &self.servers[number_of(member.id)];
            let node = it.node().filter(|node| node.me() == member && it.number != server);
            !self.budget.is_harmed(member)
                && node.is_some_and(|node| {
                    node.durable() >= last.index && node.term_at(last.index) == Some(last.term)
                })
        };
        let is_held = |it: &Configuration| it.quorum().has(|voter| holds(voter.member));
        let is_covered =
            || durable_floor(&self.servers[server].disk) == Some(Floor::Replicated(last));
        let can_be_borne = is_settled
            && self.may_harm(server)
            && (self.budget.in_force().all(is_held) || is_covered());
        can_be_borne.then_some(last.index)
    }

    /// Some bits of one file flip. False if the cluster could not bear it, or nothing changed.
    pub(super) fn flip_bits(&mut self, server: usize) -> bool {
        if !self.may_harm(server) {
            return false;
        }
        let disk = self.servers[server].disk.clone();
        let files = disk.files();
        let rng = self.rng.fault(FaultKind::BitFlip);
        let (class, flips) = (rng.below(20), rng.between(1, 3));
        let is_in = |place: &str, file: &str| file.starts_with(place);
        let whole = |file: &String| {
            let bytes = disk.contents(file).map_or(0, |contents| contents.len() as u64);
            (file.clone(), 0..bytes)
        };
        let named = |place: &str| -> Vec<Stretch> {
            files.iter().filter(|file| is_in(place, file)).map(whole).collect()
        };
        let stretches = match class {
            0 => named("identity"),
            1 => named("boots"),
            2 => named("founding"),
            3..=8 => named("snapshots/"),
            9 | 10 => harmable(&disk).unwrap_or_default().heads,
            11..=13 => harmable(&disk).unwrap_or_default().batches,
            _ => harmable(&disk).unwrap_or_default().payloads,
        };
        let of = if class > 13 { Part::Payload } else { Part::Frame };
        let mut has_changed = false;
        for _ in 0..flips {
            let rng = self.rng.fault(FaultKind::BitFlip);
            let Some(stretch) = pick(rng, &stretches) else { return false };
            let (file, Range { start, end }) = stretch;
            let (at, bit) = (rng.between(*start, end - 1), rng.below(8));
            let Some(old) = byte_at(&disk, file, at) else { continue };
            has_changed |= self.harm(server, file, at, &[old ^ (1 << bit)], of);
        }
        self.flip_a_value(server) || has_changed
    }

    /// Value files are replaced quickly, so few other flips hit a value that is still needed.
    fn flip_a_value(&mut self, server: usize) -> bool {
        let (disk, life) = (self.servers[server].disk.clone(), self.servers[server].life);
        let mut has_changed = false;
        for file in disk.files().iter().filter(|file| file.ends_with(".data")) {
            let contents = disk.contents(file).unwrap_or_default();
            let rng = self.rng.fault(FaultKind::BitFlip);
            if let Some(last) = contents.last().filter(|_| rng.permille(300)) {
                let at = contents.len() as u64 - 1;
                has_changed |= self.change_bytes(server, file, at, &[last ^ 1], Part::Payload);
            }
        }
        if has_changed {
            let micros = self.rng.fault(FaultKind::BitFlip).below(SCRUB_EVERY / 4);
            self.plan_in(micros, Happening::Scrub { server, life });
        }
        has_changed
    }

    /// A write of the log that was synced is lost, or stands somewhere else too.
    pub(super) fn misdirect(&mut self, server: usize) -> bool {
        if !self.may_harm(server) {
            return false;
        }
        let disk = self.servers[server].disk.clone();
        let stretches = harmable(&disk).unwrap_or_default().batches;
        let rng = self.rng.fault(FaultKind::MisdirectedWrite);
        let (is_lost, shift) = (rng.permille(500), 512 * rng.between(1, 8));
        let Some((file, Range { start, end })) = pick(rng, &stretches) else { return false };
        let other = pick(rng, &stretches);
        let contents = disk.contents(file).unwrap_or_default();
        let place = |at: u64| usize::try_from(at).unwrap_or(usize::MAX);
        let Some(bytes) = contents.get(place(*start)..place(*end)) else { return false };
        let has_changed = self.harm(server, file, *start, &vec![0; bytes.len()], Part::Frame);
        if has_changed
            && !is_lost
            && let Some((other, range)) = other
        {
            // Over another write that is proven to have been synced, or a part of it.
            let at = range.start + (shift % (range.end - range.start));
            let room = place(range.end - at).min(bytes.len());
            self.harm(server, other, at, &bytes[..room], Part::Frame);
        }
        has_changed
    }

    /// Only members are worth it, and the cluster must bear it. Before all founders have begun
    /// their logs it bears nothing.
    pub(super) fn may_harm(&self, server: usize) -> bool {
        let member = self.servers[server].member();
        self.is_founded
            && self.budget.contains(member)
            && !self.budget.is_lost(member)
            && self.budget.allows(member)
    }

    /// Changes durable bytes, and has the server look for damage. False if they are as before.
    fn harm(&mut self, server: usize, file: &str, offset: u64, bytes: &[u8], of: Part) -> bool {
        let has_changed = self.change_bytes(server, file, offset, bytes, of);
        if has_changed {
            self.plan_scrub(server);
        }
        has_changed
    }

    /// A start reads no value file, so a damaged server must also scrub after a restart.
    pub(super) fn plan_scrub(&mut self, server: usize) {
        let it = &self.servers[server];
        if self.budget.is_harmed(it.member()) {
            self.plan_in(SCRUB_EVERY, Happening::Scrub { server, life: it.life });
        }
    }

    fn change_bytes(
        &mut self,
        server: usize,
        file: &str,
        offset: u64,
        bytes: &[u8],
        of: Part,
    ) -> bool {
        let it = &self.servers[server];
        it.value_reads.preserve(&it.disk, file);
        let has_changed = it.disk.damage(file, offset, bytes);
        if has_changed {
            let member = it.member();
            let range = offset..offset + bytes.len() as u64;
            let scar = Scar { file: file.to_string(), range, of };
            self.budget.damage(member, vec![scar]);
            let now = self.now();
            let count = bytes.len();
            self.trace.tell(now, || format!("s{} {file} at {offset}: {count}", server + 1));
        }
        has_changed
    }

    /// A server that may be damaged reads its values and a part of its log again.
    pub(super) fn scrub(&mut self, server: usize, life: u64) -> Result<(), Broken> {
        let is_harmed = self.budget.is_harmed(self.servers[server].member());
        if !self.is_alive(server, life) || !is_harmed {
            return Ok(());
        }
        self.plan_in(SCRUB_EVERY, Happening::Scrub { server, life });
        self.scrub_values(server)?;
        let Some(process) = &mut self.servers[server].process else { return Ok(()) };
        let replica = process.driver.replica_mut();
        let Some(scrub) = replica.scrub() else { return Ok(()) };
        match replica.on_scrubbed(scrub.run()) {
            Ok(()) => {
                self.wake(server);
                Ok(())
            }
            Err(fatal) => self.on_fatal(server, fatal),
        }
    }
}

fn pick<'a>(rng: &mut wal::sim_disk::Random, from: &'a [Stretch]) -> Option<&'a Stretch> {
    let from: Vec<&Stretch> = from.iter().filter(|(_, range)| !range.is_empty()).collect();
    (!from.is_empty()).then(|| from[rng.place(from.len())])
}

fn byte_at(disk: &SimDisk, file: &str, at: u64) -> Option<u8> {
    let contents = disk.contents(file)?;
    contents.get(usize::try_from(at).ok()?).copied()
}
