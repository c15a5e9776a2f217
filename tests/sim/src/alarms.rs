//! An operator who raises and clears alarms, and tries which writes the leader then accepts. All
//! other clients go on meanwhile, so refusals fall between their attempts.

use bytes::Bytes;
use kvstore::service::{ErrorCause, Operation, Proposal, ResponseBody, Routing, ServiceError};
use kvstore::store::command::{self, Command, CommandLimits};
use kvstore::store::{Alarm, AlarmKind, Condition, Extension};
use wal::sim_disk::Random;

use crate::check::Broken;

use super::agenda::{MILLISECOND, SECOND};
use super::happening::Happening;
use super::host::Waiter;
use super::plan::{NEVER, Plan};
use super::rng::{RandomExt, Single};
use super::world::World;

const REFUSES: &str = "an alarm refuses exactly its writes";
const LASTS: &str = "an alarm lasts until it is cleared";

/// The client that fills the quota deletes this key with its own.
const KEY: &[u8] = b"dq/alarm";
const PAUSE_MICROS_MAX: u64 = 400 * MILLISECOND;

const ALARMS: [Alarm; 3] = [
    Alarm { kind: AlarmKind::NoSpace, member: 1 },
    Alarm { kind: AlarmKind::NoSpace, member: 2 },
    Alarm { kind: AlarmKind::Corrupt, member: 1 },
];

/// A request of the operator.
#[derive(Clone, Copy, Debug)]
pub(super) enum AlarmRequest {
    Change,
    /// A write to a leader that had applied the log up to an index.
    Probe {
        is_delete: bool,
        applied: u64,
    },
}

/// Gives some runs alarms. In runs with a quota, all clients expect their writes to be refused.
pub(super) fn plan_alarms(plan: &mut Plan, rng: &mut Random) {
    plan.store.has_alarms = plan.store.quota_bytes != NEVER && rng.permille(400);
}

fn forbids(alarm: Alarm, is_delete: bool) -> bool {
    alarm.kind == AlarmKind::Corrupt || !is_delete
}

impl World {
    /// Takes the operator's step with this number.
    pub(super) fn on_alarm_operator(&mut self, step: u64) -> Result<(), Broken> {
        if self.has_no_faults {
            return Ok(());
        }
        let mut rng = self.rng.single(Single::Alarm, [step, 0, 0]);
        self.plan_in(1 + rng.below(PAUSE_MICROS_MAX), Happening::AlarmOperator(step + 1));
        (0..self.servers.len()).try_for_each(|server| self.check_alarms(server))?;
        let Some(leader) = self.leader() else { return Ok(()) };
        let (applied, raised) = self.alarms_of(leader);
        for is_delete in [false, true] {
            let (key, condition) = (KEY, Condition::None);
            let operation = match is_delete {
                true => command::Operation::Delete { key, condition },
                false => command::Operation::Set { key, value: b"a", condition },
            };
            let command = Command { session: None, operation }.to_bytes();
            self.submit_to_leader(leader, AlarmRequest::Probe { is_delete, applied }, command)?;
        }
        let change = match raised.is_empty() || rng.permille(250) {
            true if rng.permille(600) => Extension::RaiseAlarm(rng.pick(&ALARMS)),
            true => Extension::ClearAlarm(rng.pick(&ALARMS)),
            false => Extension::ClearAlarm(rng.pick(&raised)),
        };
        self.submit_to_leader(leader, AlarmRequest::Change, change.to_bytes(None))
    }

    /// Clears all alarms through a server, and returns whether they are gone.
    pub(super) fn clear_alarms(&mut self, server: usize) -> Result<bool, Broken> {
        if !self.plan.store.has_alarms {
            return Ok(true);
        }
        for alarm in ALARMS {
            // A busy server gets no request, and the previous request can have made it busy.
            let idle_at = self.servers[server].busy_until;
            while self.now() < idle_at {
                self.step()?;
            }
            let command = Extension::ClearAlarm(alarm).to_bytes(None);
            self.submit_to_leader(server, AlarmRequest::Change, command)?;
        }
        let is_it = |waiter: &Waiter| matches!(waiter, Waiter::Alarm(_));
        while self.servers[server].process.iter().any(|it| it.service.requesters().any(is_it)) {
            self.step()?;
        }
        Ok(self.checks.model.alarms.at(u64::MAX).is_empty())
    }

    pub(super) fn respond_to_alarm_operator(
        &mut self,
        server: usize,
        request: AlarmRequest,
        result: &Result<ResponseBody, ServiceError>,
    ) -> Result<(), Broken> {
        let AlarmRequest::Probe { is_delete, applied } = request else { return Ok(()) };
        let is_forbidden = |index| {
            self.checks.model.alarms.at(index).into_iter().any(|alarm| forbids(alarm, is_delete))
        };
        let (is_right, is_refused) = match result {
            Ok(ResponseBody::Written(index, _)) => (!(applied..index.0).all(is_forbidden), false),
            Err(error) if error.cause == Some(ErrorCause::Alarm) => {
                ((applied..=self.alarms_of(server).0).any(is_forbidden), true)
            }
            _ => return Ok(()),
        };
        self.checks.alarm_refusals += u64::from(is_refused);
        let what = || format!("{request:?} has the result {result:?}");
        self.checks
            .switches
            .judge(is_right.then_some(()).ok_or_else(|| Broken::new(REFUSES, what())))
    }

    fn check_alarms(&mut self, server: usize) -> Result<(), Broken> {
        let (applied, raised) = self.alarms_of(server);
        let due = Vec::from_iter(self.checks.model.alarms.at(applied));
        let what = || format!("s{} has {raised:?} at {applied}, not {due:?}", server + 1);
        let checked = (raised == due).then_some(()).ok_or_else(|| Broken::new(LASTS, what()));
        self.checks.switches.judge(checked)
    }

    /// The index that a server has applied, and its alarms.
    fn alarms_of(&self, server: usize) -> (u64, Vec<Alarm>) {
        let store = self.servers[server].process.as_ref().and_then(|it| it.store());
        store.map(|store| (store.applied(), store.alarms().iter().collect())).unwrap_or_default()
    }

    /// A request that is not forwarded cannot arrive after the faults have ended.
    fn submit_to_leader(
        &mut self,
        server: usize,
        request: AlarmRequest,
        command: Bytes,
    ) -> Result<(), Broken> {
        if self.servers[server].busy_until > self.now() {
            return Ok(());
        }
        let proposal = Proposal::new(command, &CommandLimits::default()).expect("it is valid");
        let operation = (Operation::Propose(proposal), Routing::LeaderOnly);
        self.submit(server, Waiter::Alarm(request), operation, SECOND)
    }
}
