//! A client that fills the storage quota with bursts of writes, and deletes its keys again. Its
//! writes go to any server, which forwards them.

use kvstore::service::{ErrorKind, Operation, Proposal, Routing, ServiceError};
use kvstore::store::Condition;
use kvstore::store::command::{self, Command, CommandLimits};
use wal::sim_disk::Random;

use crate::check::Broken;
use crate::check::quota::{key_bytes, refused_delete};

use super::agenda::{MILLISECOND, SECOND};
use super::happening::Happening;
use super::host::{DISK_FULL, Waiter};
use super::plan::{NEVER, Plan};
use super::rng::{RandomExt, Single};
use super::world::World;

/// It lies among the keys of the holders, which the linearizable history does not cover.
const PREFIX: &str = "dq/";

/// About 80 of the client's keys fill it. It is large enough for several writes to be in flight.
const QUOTA_BYTES: u64 = 32_000;
const VALUE_BYTES: usize = 280;
const KEYS: u64 = 200;
const BURST_WRITES_MAX: u64 = 60;
const PAUSE_MICROS_MAX: u64 = 1200 * MILLISECOND;

/// Gives some runs a quota. It needs a history, and a small store is full too early.
pub(super) fn plan_quota(plan: &mut Plan, rng: &mut Random) {
    let may_be_large = plan.limits.snapshot_every_bytes >= 20_000 && !plan.looks_closely;
    let may_have_quota = may_be_large && !plan.store.holds_level_0() && !plan.store.is_small();
    if may_have_quota && rng.permille(600) {
        plan.store.quota_bytes = QUOTA_BYTES;
        plan.store.clients_compact = rng.permille(500);
    }
}

impl World {
    /// Submits the burst with this number, or deletes all keys of the earlier ones.
    pub(super) fn on_filler(&mut self, burst: u64) -> Result<(), Broken> {
        if self.has_no_faults {
            return Ok(());
        }
        let mut rng = self.rng.single(Single::Filler, [burst, 0, 0]);
        self.plan_in(1 + rng.below(PAUSE_MICROS_MAX), Happening::Filler(burst + 1));
        let server = rng.place(self.servers.len());
        if self.is_at_quota(server) && rng.permille(600) {
            self.checks.quota.deletes_at_the_quota += 1;
            return self.submit_filler(server, delete_all());
        }
        for _ in 0..rng.between(1, BURST_WRITES_MAX) {
            let (key, value) = (format!("{PREFIX}{}", rng.below(KEYS)), &[b'q'; VALUE_BYTES]);
            let (key, condition) = (key.as_bytes(), Condition::None);
            self.submit_filler(server, command::Operation::Set { key, value, condition })?;
        }
        Ok(())
    }

    /// Deletes the client's keys through a server, and returns whether they are gone.
    pub(super) fn free_quota(&mut self, server: usize) -> Result<bool, Broken> {
        self.step()?;
        self.submit_filler(server, delete_all())?;
        let is_it = |waiter: &Waiter| matches!(waiter, Waiter::Filler { .. });
        while self.servers[server].process.iter().any(|it| it.service.requesters().any(is_it)) {
            self.step()?;
        }
        let keys = kvstore::Keys::Prefix(PREFIX.into());
        Ok(self.checks.model.range(&keys, self.checks.model.bounds().current).next().is_none())
    }

    pub(super) fn has_quota(&self) -> bool {
        self.plan.store.quota_bytes != NEVER
    }

    /// A server has just refused a write because of its quota.
    pub(super) fn on_quota_refusal(&mut self, server: usize) -> Result<(), Broken> {
        let process = self.servers[server].process.as_ref();
        let store = process.and_then(|it| it.store()).expect("a leader has a store");
        let checked = self.checks.quota.on_refused(store, self.plan.store.quota_bytes);
        self.checks.switches.judge(checked)
    }

    pub(super) fn respond_to_filler(
        &mut self,
        is_delete: bool,
        error: Option<&ServiceError>,
    ) -> Result<(), Broken> {
        // A forwarded error has no cause. Only a full disk may refuse a delete for lack of space.
        let is_refusal =
            |it: &ServiceError| it.kind == ErrorKind::NoSpace && it.message != DISK_FULL;
        match is_delete && error.is_some_and(is_refusal) {
            true => self.checks.switches.judge(Err(refused_delete())),
            false => Ok(()),
        }
    }

    fn is_at_quota(&self, server: usize) -> bool {
        let store = self.servers[server].process.as_ref().and_then(|it| it.store());
        store.is_some_and(|store| key_bytes(store) >= self.plan.store.quota_bytes)
    }

    fn submit_filler(
        &mut self,
        server: usize,
        operation: command::Operation<'_>,
    ) -> Result<(), Broken> {
        if self.servers[server].busy_until > self.now() {
            return Ok(());
        }
        let waiter = Waiter::Filler { is_delete: operation == delete_all() };
        let command = Command { session: None, operation }.to_bytes();
        let proposal = Proposal::new(command, &CommandLimits::default()).expect("it is valid");
        self.submit(server, waiter, (Operation::Propose(proposal), Routing::Forward), SECOND)
    }
}

fn delete_all() -> command::Operation<'static> {
    command::Operation::DeletePrefix { prefix: PREFIX.as_bytes() }
}
