//! The commands and reads behind etcd's API. Forwarders submit nested transactions and strict
//! compactions, as the HTTP front end does, and this file checks the responses. `draw` generates
//! the requests, and `standalone` runs them on a store that is too large for a simulated cluster.

mod draw;
pub(super) mod standalone;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use bytes::Bytes;
use kvstore::service::TxnResults;
use kvstore::store::command::{EncodedBody, EncodedCommand};
use kvstore::store::nested::{NestedTxn, Step};
use kvstore::store::{Applied, Extension, Keys, Revision, SessionTag, View};
use raft::node::Index;
use wal::sim_disk::Random;

use crate::check::Broken;
use crate::check::forwarding::{MARK, Told};
use model::ALL_KEYS;
use model::Bounds;

use self::draw::Draw;
use super::checks::Checks;
use super::client::{key_bytes, value_bytes};
use super::history::{ClientAnswer, ClientRequest, KEYS_MAX, place};
use super::plan::CLIENTS_MAX;
use super::rng::{RandomExt, Single};
use super::world::World;

/// Keys that other forwarders and the holders write too. The linearizable history has no expiries,
/// and does not cover them.
const LEASABLE_KEYS: [&[u8]; 4] = [b"c0", b"c1", b"d0", b"d1"];

/// The leasable keys, and then the keys of the clients.
static KEYS: LazyLock<Vec<Bytes>> = LazyLock::new(|| {
    let of_clients = (0..KEYS_MAX as u64).map(|key| key_bytes(key).into());
    LEASABLE_KEYS.map(Bytes::from_static).into_iter().chain(of_clients).collect()
});

/// The values that nested transactions write start here, above those of the clients.
const FIRST_VALUE: u64 = 900_000;

/// The places of nested transactions in the linearizable history.
#[derive(Default)]
pub(super) struct NestedTxns {
    by_write: BTreeMap<u64, usize>,
    /// By the command without the session that its server adds.
    by_command: BTreeMap<Bytes, usize>,
}

impl World {
    /// Draws whether a forwarder follows its transaction with a strict compaction. Most runs have
    /// few or none, because they would hide the compactions that leaders propose.
    pub(super) fn draws_compaction(&self, rng: &mut Random) -> bool {
        let permille = self.rng.single(Single::Forwarder, [0, 0, 0]).pick(&[0, 30, 300]);
        let is_first = self.checks.model.bounds().last_compaction.is_none();
        rng.permille(if is_first { 500 } else { permille })
    }

    /// If a compaction follows, the transaction reads a revision that the compaction may remove.
    pub(super) fn draw_nested_txn(&self, write: u64, rng: &mut Random, compacts: bool) -> Bytes {
        let value = value_bytes(FIRST_VALUE + write).into();
        let mut txn = self.draw_for_forwarder(rng).txn(Some(&value));
        if compacts {
            let Bounds { compacted, current, .. } = self.checks.model.bounds();
            let revision = compacted.0.max(current.0.saturating_sub(1)).cast_signed();
            txn.root.then.push(Step::Get { keys: ALL_KEYS, revision });
        }
        // This step makes the command unique.
        let keys = Keys::Key(format!("{}{write}", char::from(MARK)).into());
        txn.root.otherwise.push(Step::Get { keys, revision: 0 });
        Extension::Txn(txn).to_bytes(None)
    }

    /// Many compactions name the current revision, or one that writes in flight have yet to create.
    pub(super) fn draw_strict_compaction(&self, rng: &mut Random) -> Bytes {
        let bounds = self.checks.model.bounds();
        let revision = match bounds.last_compaction > Some(Revision(0)) && rng.permille(600) {
            true => Revision(bounds.current.0 + rng.pick(&[0, 0, 0, 1, 2])),
            false => self.draw_for_forwarder(rng).compaction(),
        };
        Extension::Compact(revision).to_bytes(None)
    }

    fn draw_for_forwarder<'a>(&'a self, rng: &'a mut Random) -> Draw<'a> {
        // A small store has room only for keys that the clients also delete.
        let leasable = if self.plan.store.is_small() { 0 } else { LEASABLE_KEYS.len() };
        let keys = &KEYS[LEASABLE_KEYS.len() - leasable..][..leasable + place(self.plan.keys)];
        Draw { rng, model: &self.checks.model, bounds: self.checks.model.bounds(), keys, leasable }
    }

    /// Adds a forwarded write to the linearizable history, if it is a nested transaction.
    pub(super) fn begin_nested(&mut self, write: u64, command: &Bytes) {
        if nested_txn_of(command).is_some() {
            let (request, now) = (ClientRequest::Txn(FIRST_VALUE + write), self.now());
            let place = self.history.begin(CLIENTS_MAX, 0, request, now);
            self.nested_txns.by_write.insert(write, place);
            self.nested_txns.by_command.insert(command.clone(), place);
        }
    }

    /// Ends a forwarded write in the linearizable history, if it is a nested transaction.
    pub(super) fn end_nested(&mut self, write: u64, told: Told) {
        let Some(place) = self.nested_txns.by_write.remove(&write) else { return };
        let answer = match told {
            Told::Applied(_, Applied::Txn(_)) => Some(ClientAnswer::Done),
            Told::Applied(_, Applied::Rejected(_)) => Some(ClientAnswer::Failed),
            // The store is full, or the command is not in the log.
            Told::Applied(..) | Told::NotApplied => Some(ClientAnswer::NothingHappened),
            Told::ResultsLost | Told::Unknown => None,
        };
        let now = self.now();
        self.history.end(place, answer, now);
    }

    /// Tells the linearizable history which entries of the log belong to nested transactions.
    pub(super) fn note_nested_commands(&mut self) {
        for (_, command, _) in self.checks.agreement.commands() {
            if command.contains(&MARK)
                && let Some(txn) = nested_txn_of(command)
                && let Some(place) =
                    self.nested_txns.by_command.get(&Extension::Txn(txn).to_bytes(None))
            {
                self.history.note_command(*place, command);
            }
        }
    }
}

impl Checks {
    /// Checks the response from the entry at `index`, if that is a nested transaction.
    pub(super) fn on_nested_results(
        &mut self,
        (index, tag): (Index, SessionTag),
        TxnResults { command, outcome, view }: &TxnResults,
    ) -> Result<(), Broken> {
        let Some(txn) = nested_txn_of(command) else { return Ok(()) };
        // The model has no results only if it has already reported another outcome.
        let Some(expected) = self.model.nested_results(tag) else { return Ok(()) };
        let response = (&txn, *outcome, index);
        self.switches.judge(self.selections.on_results((&self.model, view), response, expected))?;
        self.sample_reads(view)
    }

    /// Compares a few reads with the model. They are drawn from the state of the store.
    pub(super) fn sample_reads(&mut self, view: &View) -> Result<(), Broken> {
        let rng = &mut Random::new(view.applied() << 32 | view.revision().0);
        let result = draw::sample_reads(&mut self.selections, (&self.model, view), &KEYS, rng);
        self.switches.judge(result)
    }
}

fn nested_txn_of(command: &[u8]) -> Option<NestedTxn> {
    let body = EncodedCommand::from_bytes(command).ok()?.body;
    let EncodedBody::Extension(extension) = body else { return None };
    let Extension::Txn(txn) = *extension else { return None };
    Some(txn)
}
