//! Clients that do not look for the leader. They write to any server, which forwards for them. Each
//! write is submitted once, and only compactions can equal another write. What they do follows from
//! the seed.

use std::cell::Cell;
use std::rc::Rc;

use bytes::Bytes;
use kvstore::service::{
    Effect, ErrorCause, Operation, Proposal, ResponseBody, Routing, ServiceError,
};
use kvstore::store::command::{self, Body, Command, CommandLimits, Decoded};
use kvstore::store::txn::{Transaction, TxnOperation};
use kvstore::store::{
    Action, Applied, Condition, Content, Keys, Order, PageBudget, SetLease, Store,
};
use raft::node::Index;
use wal::sim_disk::Random;

use crate::check::Broken;
use crate::check::forwarding::{MARK, Told};
use crate::check::past::Query;

use super::agenda::{MILLISECOND, SECOND};
use super::happening::Happening;
use super::host::Waiter;
use super::plan::NEVER;
use super::rng::{RandomExt, Single};
use super::uploads::Uploads;
use super::world::World;
use crate::recording_store::released;

/// They lie among the keys of the holders, which the linearizable history does not cover.
pub(super) const KEYS: [&[u8]; 3] = [b"c0", b"c1", b"c2"];

#[derive(Default)]
pub(super) struct Forwarders {
    writes: u64,
    /// The flag that cancels the latest write.
    latest: Rc<Cell<bool>>,
    uploads: Uploads,
}

impl World {
    /// Submits a write, whether or not the earlier ones have ended.
    pub(super) fn on_forwarder(&mut self) -> Result<(), Broken> {
        if self.has_no_faults {
            return Ok(());
        }
        let (write, mut rng) = self.next_forwarded();
        self.plan_in(1 + rng.below(2 * self.plan.store.forwards_every), Happening::Forwarder);
        if rng.permille(50) {
            self.forwarders.latest.set(true);
        }
        let server = rng.place(self.servers.len());
        // Below their level, servers refuse nested transactions, so clients seldom try.
        let is_raised = self.checks.model.bounds().raised_at.is_some();
        // A small store has no room to spare.
        if is_raised && !self.plan.store.is_small() {
            let mut own = self.rng.single(Single::Forwarder, [write, 1, 0]);
            if let Some(command) = self.forwarders.uploads.draw(write, &mut own) {
                return self.forward(server, (write, command), rng);
            }
        }
        if !rng.permille(if is_raised { 500 } else { 100 }) {
            let command = self.draw_forwarded(write, &mut rng, true);
            return self.forward(server, (write, command), rng);
        }
        let compacts = self.draws_compaction(&mut rng);
        let command = self.draw_nested_txn(write, &mut rng, compacts);
        self.forward(server, (write, command), rng)?;
        if !compacts {
            return Ok(());
        }
        // The server often applies both in one turn, before it reads the transaction's results.
        let (write, mut rng) = self.next_forwarded();
        self.forward(server, (write, self.draw_strict_compaction(&mut rng)), rng)
    }

    /// Forwards a write through a server, and returns whether it is applied. The write is not a
    /// transaction, because a cluster cannot raise its feature level while a member is unreachable.
    pub(super) fn forward_once(&mut self, server: usize) -> Result<bool, Broken> {
        if self.plan.store.forwards_every == NEVER {
            return Ok(true);
        }
        self.step()?;
        let (write, mut rng) = self.next_forwarded();
        let command = self.draw_forwarded(write, &mut rng, false);
        self.forward(server, (write, command), rng)?;
        let is_it = |waiter: &Waiter| matches!(waiter, Waiter::Forwarder(it, _) if *it == write);
        while self.servers[server].process.iter().any(|it| it.service.requesters().any(is_it)) {
            self.step()?;
        }
        Ok(self.checks.forwarding.is_applied(write))
    }

    fn next_forwarded(&mut self) -> (u64, Random) {
        self.forwarders.writes += 1;
        let write = self.forwarders.writes;
        (write, self.rng.single(Single::Forwarder, [write, 0, 0]))
    }

    fn forward(
        &mut self,
        server: usize,
        (write, command): (u64, Bytes),
        mut rng: Random,
    ) -> Result<(), Broken> {
        let (it, now) = (&self.servers[server], self.now());
        if it.process.is_none() || it.busy_until > now {
            return Ok(());
        }
        self.checks.forwarding.on_submitted(write, &command);
        self.begin_nested(write, &command);
        self.trace
            .tell(now, || format!("s{} forwards {}", server + 1, command::describe(&command)));
        let proposal = Proposal::new(command, &CommandLimits::default()).expect("it is valid");
        self.forwarders.latest = Rc::default();
        let waiter = Waiter::Forwarder(write, Rc::clone(&self.forwarders.latest));
        let timeout = rng.pick(&[50 * MILLISECOND, SECOND, 5 * SECOND, 5 * SECOND]);
        self.submit(server, waiter, (Operation::Propose(proposal), Routing::Forward), timeout)
    }

    fn draw_forwarded(&self, write: u64, rng: &mut Random, allows_txn: bool) -> Bytes {
        let (key, value) = (rng.pick(&KEYS), format!("{}{write}", char::from(MARK)));
        let operation = match rng.below(3) {
            // A small store has no room to spare.
            _ if self.plan.store.is_small() => {
                command::Operation::Delete { key, condition: Condition::Value(value.as_bytes()) }
            }
            0 if allows_txn => {
                let (order, content) = (Order::Ascending, Content::KeysAndValues);
                let keys = Keys::Prefix(Bytes::from_static(b"c"));
                let then = vec![
                    TxnOperation::Get { keys, order, content, limit: None },
                    TxnOperation::Set {
                        key: key.into(),
                        value: value.into(),
                        lease: SetLease::None,
                    },
                ];
                return Action::Txn(Transaction { then, ..Transaction::default() }).to_bytes(None);
            }
            _ => {
                command::Operation::Set { key, value: value.as_bytes(), condition: Condition::None }
            }
        };
        Command { session: None, operation }.to_bytes()
    }

    pub(super) fn respond_to_forwarder(
        &mut self,
        server: usize,
        write: u64,
        result: Result<ResponseBody, ServiceError>,
    ) -> Result<(), Broken> {
        let told = match &result {
            Ok(ResponseBody::Written(index, result)) => Told::Applied(*index, released(*result)),
            Ok(ResponseBody::Txn(index, txn)) => Told::Applied(*index, Applied::Txn(txn.outcome)),
            Ok(other) => unreachable!("{other:?} is not the result of a write"),
            Err(error) if error.effect != Effect::Unknown => Told::NotApplied,
            Err(error) if error.cause == Some(ErrorCause::ResultsLost) => Told::ResultsLost,
            Err(_) => Told::Unknown,
        };
        let now = self.now();
        self.trace.note(&[write, now.0]);
        self.trace.tell(now, || match &result {
            Ok(_) => format!("forwarded write {write}: {told:?}"),
            Err(error) => format!("forwarded write {write}: {told:?}: {}", error.message),
        });
        self.end_nested(write, told);
        self.forwarders.uploads.on_told(write, told);
        let (it, checks) = (&self.servers[server], &mut self.checks);
        let process = it.process.as_ref().expect("only a running server responds");
        // The store is ahead of the node while the rest of a portion waits for a slow command.
        let applied = Index(process.store().map_or(0, Store::applied));
        checks.switches.judge(checks.forwarding.on_told(write, told, (it.member(), applied)))?;
        let Ok(ResponseBody::Txn(index, results)) = result else { return Ok(()) };
        // The response has the command as it was submitted, before the server added its session.
        let Some(tag) = checks.agreement.session_at(index) else { return Ok(()) };
        checks.on_nested_results((index, tag), &results)?;
        if let Ok(Decoded { body: Body::Action(action), .. }) =
            Decoded::from_bytes(&results.command)
            && let Action::Txn(txn) = *action
            && let Some(due) = checks.model.results(tag)
        {
            let mut query = Query::results(txn, results.outcome, due);
            let (read_at, budget) = ((server, &*results.view), PageBudget::default());
            let compared = checks.past.on_page(&checks.model, read_at, &mut query, budget);
            checks.switches.judge(compared.map(drop))?;
        }
        Ok(())
    }
}
