//! Compares one store with the model, without a cluster. Its trees have three levels, which takes
//! more keys than a simulated network can transfer in time. It is also reloaded from its snapshot,
//! and restored as a new cluster with a raised revision.

use bytes::Bytes;
use kvstore::store::SetLease;
use kvstore::store::nested::{Block, NestedTxn, Step};
use kvstore::store::{
    Action, Applied, Extension, FeatureLevel, SessionId, SessionTag, Store, StoreLimits,
};
use model::InlineStore;
use raft::node::Index;
use wal::sim_disk::Random;

use crate::check::Broken;
use crate::check::selections::Selections;
use crate::checks::Checks;
use crate::rng::RandomExt;
use model::StoreModel;

use super::draw::{Draw, sample_reads};

/// One in so many seeds runs a standalone store after its cluster.
const EVERY_SEEDS: u64 = 16;

/// A tree of two levels holds at most 1024 keys.
const KEYS: usize = 1200;
const PUTS_PER_TXN: usize = 100;

/// The number of random transactions after the store is filled.
const TXNS: u64 = 16;

struct Standalone {
    rng: Random,
    keys: Vec<Bytes>,
    store: Store,
    model: StoreModel,
    selections: Selections,
}

impl Checks {
    /// Runs the standalone store of a seed, if it has one.
    pub(crate) fn check_standalone_store(&mut self, seed: u64) -> Result<(), Broken> {
        if !seed.is_multiple_of(EVERY_SEEDS) {
            return Ok(());
        }
        let mut standalone = Standalone::new(seed);
        let result = standalone.run().map_err(|Broken { invariant, what }| Broken {
            invariant,
            what: format!("the standalone store: {what}"),
        });
        self.selections.add_standalone(&standalone.selections);
        self.switches.judge(result)
    }
}

impl Standalone {
    fn new(seed: u64) -> Standalone {
        let limits = StoreLimits::default();
        Standalone {
            rng: Random::new(seed),
            keys: (0..KEYS).map(|number| format!("{number:04}").into()).collect(),
            store: Store::new(limits),
            model: StoreModel::new(limits.live_bytes_max),
            selections: Selections::default(),
        }
    }

    fn run(&mut self) -> Result<(), Broken> {
        self.apply(&Action::RaiseLevel(FeatureLevel::SUPPORTED).to_bytes(None))?;
        for _ in 0..3 {
            self.compact()?;
            self.reload()?;
            self.sample()?;
        }
        self.fill()?;
        (0..4).try_for_each(|_| self.sample())?;
        self.reload()?;
        for number in 1..=TXNS {
            self.sample()?;
            let txn = self.draw().txn(Some(&number.to_string().into()));
            self.transact(&txn, number)?;
            match self.rng.below(10) {
                0 => self.reload()?,
                1 => self.restore(),
                2..=3 => self.compact()?,
                _ => continue,
            }
            // The session has kept the outcome, but the results may be gone.
            self.transact(&txn, number)?;
        }
        self.sample()
    }

    /// Puts all keys in a random order, so that nodes split at every position.
    fn fill(&mut self) -> Result<(), Broken> {
        let mut keys = self.keys.clone();
        for last in 1..keys.len() {
            keys.swap(last, self.rng.place(last + 1));
        }
        for keys in keys.chunks(PUTS_PER_TXN) {
            let (value, lease) = (Some(Bytes::new()), SetLease::None);
            let put = |key: &Bytes| Step::Put { key: key.clone(), value: value.clone(), lease };
            let block = Block { then: keys.iter().map(put).collect(), ..Block::default() };
            self.apply(&Extension::Txn(NestedTxn::new(block)).to_bytes(None))?;
        }
        Ok(())
    }

    fn transact(&mut self, txn: &NestedTxn, sequence: u64) -> Result<(), Broken> {
        let index = Index(self.store.applied() + 1);
        let session = SessionId { start: 0, nonce: 1 };
        let tag = SessionTag { session, sequence, lowest_unanswered: sequence };
        let applied = self.apply(&Extension::Txn(txn.clone()).to_bytes(Some(tag)))?;
        assert!(applied.reply().is_none(), "the store has room and knows the session");
        let Applied::Txn(outcome) = applied else { return Ok(()) };
        let expected = self.model.nested_results(tag).expect("the model has the same outcome");
        let stores = (&self.model, &self.store.view());
        self.selections.on_results(stores, (txn, outcome, index), expected)
    }

    fn compact(&mut self) -> Result<(), Broken> {
        let revision = self.draw().compaction();
        self.apply(&Extension::Compact(revision).to_bytes(None)).map(drop)
    }

    fn apply(&mut self, command: &Bytes) -> Result<Applied, Broken> {
        let index = self.store.applied() + 1;
        let applied = self.store.apply(index, command).expect("the command is valid");
        self.model.on_applied(Index(index), command, Ok(applied))?;
        Ok(applied)
    }

    fn reload(&mut self) -> Result<(), Broken> {
        let mut snapshot = Vec::new();
        self.store.write_snapshot(&mut snapshot).expect("a vector takes all bytes");
        let loaded = Store::from_snapshot(&mut &snapshot[..]);
        let unreadable = |error| Broken::new("cold restart", format!("no snapshot: {error}"));
        self.store = loaded.map_err(unreadable)?;
        Ok(())
    }

    fn restore(&mut self) {
        let gap = self.rng.pick(&[1, 1000]);
        self.store.skip_ahead(gap);
        self.model.skip_ahead(Index(self.store.applied()), gap);
    }

    fn sample(&mut self) -> Result<(), Broken> {
        let stores = (&self.model, &self.store.view());
        sample_reads(&mut self.selections, stores, &self.keys, &mut self.rng)
    }

    fn draw(&mut self) -> Draw<'_> {
        let Standalone { rng, keys, model, .. } = self;
        Draw { rng, model, bounds: model.bounds(), keys, leasable: 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_store_follows_the_model() {
        for seed in 1..=sweep::size(4, 1) {
            assert_eq!(Standalone::new(seed).run(), Ok(()), "seed {seed}");
        }
    }
}
