//! A client whose prefixes have quotas. It writes in bursts through any server, and deletes its
//! keys again. Its neighbour has no quota.

use bytes::Bytes;
use kvstore::service::{ErrorKind, Operation, Proposal, Routing, ServiceError};
use kvstore::store::command::{self, Command, CommandLimits};
use kvstore::store::prefix_quota::{PrefixQuota, QuotaChange, QuotaStatus};
use kvstore::store::{Condition, Extension, FeatureLevel};
use wal::sim_disk::Random;

use crate::check::Broken;

use super::agenda::{MILLISECOND, SECOND};
use super::happening::Happening;
use super::host::Waiter;
use super::plan::Plan;
use super::rng::{RandomExt, Single};
use super::world::World;

const STAYS_WITHIN: &str = "a prefix stays within its quota";
const REFUSES_GROWTH: &str = "a quota refuses only the growth of its prefix";

/// All these keys lie among those of the holders, which the linearizable history does not cover.
const ALL: &str = "dp/";
const NEIGHBOUR: &str = "dp/free/";

/// Each prefix has room for four of its ten keys.
const QUOTAS: [(&str, Option<u64>, Option<u64>); 2] =
    [("dp/bytes/", Some(4 * 30), None), ("dp/count/", None, Some(4))];
const KEYS: u64 = 10;
const VALUE: &[u8] = &[b't'; 20];
const BURST_WRITES_MAX: u64 = 8;
const PAUSE_MICROS_MAX: u64 = 300 * MILLISECOND;

/// Gives some runs a tenant. Quotas need level 5, and a small store is full too early.
pub(super) fn plan_tenant(plan: &mut Plan, rng: &mut Random) {
    let is_possible = !plan.store.holds_level_0() && !plan.store.is_small() && !plan.looks_closely;
    plan.store.has_tenant = is_possible && rng.permille(400);
}

impl World {
    /// Takes the tenant's step with this number.
    pub(super) fn on_tenant(&mut self, step: u64) -> Result<(), Broken> {
        if self.has_no_faults {
            return Ok(());
        }
        let mut rng = self.rng.single(Single::Tenant, [step, 0, 0]);
        // After a short pause, the writes of the last step are still in flight.
        let pause_max = rng.pick(&[PAUSE_MICROS_MAX, 10 * MILLISECOND]);
        self.plan_in(1 + rng.below(pause_max), Happening::Tenant(step + 1));
        (0..self.servers.len()).try_for_each(|server| self.check_prefix_quotas(server))?;
        let server = rng.place(self.servers.len());
        let store = self.servers[server].process.as_ref().and_then(|it| it.store());
        let Some(store) = store.filter(|it| it.level() >= FeatureLevel::PURGE) else {
            return Ok(());
        };
        if let Some((prefix, bytes_max, keys_max)) = QUOTAS.get(store.quotas().len()).copied() {
            let quota =
                PrefixQuota { prefix: prefix.into(), bytes_max, keys_max, only_warns: false };
            let command = Extension::Quota(QuotaChange::Set(quota)).to_bytes(None);
            return self.submit_as_tenant(server, command, false);
        }
        if rng.permille(400) {
            let operation = command::Operation::DeletePrefix { prefix: ALL.as_bytes() };
            let command = Command { session: None, operation }.to_bytes();
            self.submit_as_tenant(server, command, false)?;
        }
        for _ in 0..rng.between(1, BURST_WRITES_MAX) {
            let prefix = rng.pick(&[QUOTAS[0].0, QUOTAS[1].0, QUOTAS[0].0, QUOTAS[1].0, NEIGHBOUR]);
            let (key, condition) = (format!("{prefix}{}", rng.below(KEYS)), Condition::None);
            let operation =
                command::Operation::Set { key: key.as_bytes(), value: VALUE, condition };
            let command = Command { session: None, operation }.to_bytes();
            self.submit_as_tenant(server, command, prefix != NEIGHBOUR)?;
        }
        Ok(())
    }

    pub(super) fn respond_to_tenant(
        &mut self,
        may_be_refused: bool,
        error: Option<&ServiceError>,
    ) -> Result<(), Broken> {
        let Some(error) = error.filter(|it| it.kind == ErrorKind::PrefixQuota) else {
            return Ok(());
        };
        self.checks.prefix_refusals += 1;
        let broken = || Broken::new(REFUSES_GROWTH, error.message.clone());
        self.checks.switches.judge(may_be_refused.then_some(()).ok_or_else(broken))
    }

    /// Counts the keys itself, because the store's counts could be wrong.
    fn check_prefix_quotas(&mut self, server: usize) -> Result<(), Broken> {
        let store = self.servers[server].process.as_ref().and_then(|it| it.store());
        let model = &self.checks.model;
        let is_exceeded = |QuotaStatus { quota, .. }: &&QuotaStatus| {
            let keys = kvstore::Keys::Prefix(quota.prefix.clone());
            let count = model.range(&keys, model.bounds().current).count() as u64;
            let bytes = count * (quota.prefix.len() + 1 + VALUE.len()) as u64;
            count > quota.keys_max.unwrap_or(count) || bytes > quota.bytes_max.unwrap_or(bytes)
        };
        let exceeded = store.and_then(|store| store.quotas().iter().find(is_exceeded));
        let broken = exceeded.map(|it| Broken::new(STAYS_WITHIN, format!("{:?}", it.quota)));
        self.checks.switches.judge(broken.map_or(Ok(()), Err))
    }

    fn submit_as_tenant(
        &mut self,
        server: usize,
        command: Bytes,
        may_be_refused: bool,
    ) -> Result<(), Broken> {
        if self.servers[server].busy_until > self.now() {
            return Ok(());
        }
        let proposal = Proposal::new(command, &CommandLimits::default()).expect("it is valid");
        let operation = (Operation::Propose(proposal), Routing::Forward);
        self.submit(server, Waiter::Tenant { may_be_refused }, operation, SECOND)
    }
}
