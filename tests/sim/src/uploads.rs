//! Large transactions, which forwarders upload in parts of a few bytes. The model checks their
//! effects, and crashes, snapshots and elections fall between their parts.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use kvstore::store::SetLease;
use kvstore::store::nested::{Block, NestedTxn, Step};
use kvstore::store::upload::{TxnPayload, UploadId};
use kvstore::store::{Extension, Keys};
use wal::sim_disk::Random;

use crate::check::forwarding::{MARK, Told};

use super::forwarders::KEYS;
use super::rng::RandomExt;

/// The commands that an upload has yet to submit.
type Remaining = VecDeque<Bytes>;

#[derive(Default)]
pub(super) struct Uploads {
    /// The uploads whose last command has ended.
    ready: VecDeque<Remaining>,
    /// The others, by the forwarded write that they wait for.
    waiting: BTreeMap<u64, Remaining>,
}

impl Uploads {
    /// Draws whether the forwarded write `write` continues or starts an upload, and its command.
    pub(super) fn draw(&mut self, write: u64, rng: &mut Random) -> Option<Bytes> {
        let mut remaining = match self.ready.pop_front() {
            Some(remaining) => remaining,
            None if rng.permille(80) => commands(write, rng),
            None => return None,
        };
        let command = remaining.pop_front()?;
        if !remaining.is_empty() {
            self.waiting.insert(write, remaining);
        }
        Some(command)
    }

    /// Unlike a server, an upload continues after an unknown outcome. That part may then be missing
    /// or late, and the store must still never execute anything but the whole transaction.
    pub(super) fn on_told(&mut self, write: u64, told: Told) {
        let remaining = self.waiting.remove(&write).filter(|_| told != Told::NotApplied);
        self.ready.extend(remaining);
    }
}

fn commands(write: u64, rng: &mut Random) -> Remaining {
    let value = Bytes::from(format!("{}{write}", char::from(MARK)));
    let step = |key: &'static [u8]| match rng.permille(700) {
        true => Step::Put { key: key.into(), value: Some(value.clone()), lease: SetLease::None },
        false => Step::Delete(Keys::Key(key.into())),
    };
    let block = |then| Block { then, ..Block::default() };
    let mut txn = NestedTxn::new(block(KEYS.map(step).into()));
    // A later block may delete a key that an earlier one has put in the same revision.
    if rng.permille(300) {
        let delete = vec![Step::Delete(Keys::Key(rng.pick(&KEYS).into()))];
        let blocks = [std::mem::take(&mut txn.root.then), delete];
        txn.root.then = blocks.map(|steps| txn.nest(block(steps))).into();
    }
    let id = UploadId(u128::from(write).to_be_bytes());
    let payload = TxnPayload { txn, reads: Vec::new() };
    let (mut parts, last) = payload.split(id, rng.pick(&[10, 16, 64]));
    if !parts.is_empty() && rng.permille(150) {
        parts.remove(rng.place(parts.len()));
    }
    parts.iter().chain([&last]).map(|it: &Extension| it.to_bytes(None)).collect()
}
