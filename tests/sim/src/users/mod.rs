//! Auth. An administrator changes users and roles at random, while users make requests at any
//! server. All other clients act as `root` in these runs. What happens follows from the seed.

mod draw;

use std::collections::BTreeMap;

use bytes::Bytes;
use kvstore::service::{
    Admin, Effect, ErrorKind, Host, Operation, Proposal, Request, ResponseBody, Routing, Scope,
    ServiceError,
};
use kvstore::store::auth::{AuthChange, AuthError, Caller, ROOT};
use kvstore::store::command::{CommandLimits, EncodedCommand};
use kvstore::store::{
    Extension, FeatureLevel, Keys, LeaseId, Refusal, SessionId, SessionTag, Store,
};
use kvstore::wire::lease::LeaseSubject;
use kvstore::wire::request::Consistency;
use raft::node::Index;
use wal::sim_disk::Random;

use crate::check::Broken;
use crate::check::auth::Claim;
use model::{Right, rights_of};

use self::draw::{Draw, USERS};
use super::agenda::{MILLISECOND, SECOND};
use super::happening::Happening;
use super::host::{REDIRECT, SimHost, Waiter};
use super::plan::{NEVER, Plan};
use super::rng::{RandomExt, Single};
use super::world::World;
use kvstore::store::WriteError;

/// A session keeps the results of this many earlier requests.
const SESSION_WINDOW: u64 = 48;
const ATTEMPTS_MAX: u64 = 3;
const RETRY_MICROS_MAX: u64 = 800 * MILLISECOND;

/// A transfer to this server is refused as invalid, but only after it was authorized.
const NO_MEMBER: &str = "s9";

#[derive(Default)]
pub(super) struct Users {
    requests: u64,
    sessions: BTreeMap<&'static str, SessionId>,
}

/// A request of a user or of the administrator.
#[derive(Clone, Debug)]
pub(super) struct UserRequest {
    number: u64,
    claim: Claim,
    operation: Operation,
    routing: Routing,
    /// The session of a write that is not forwarded.
    session: Option<SessionId>,
    attempts: u64,
}

/// Gives some runs users. They need the feature level of etcd's API, and room for their keys.
pub(super) fn plan_users(plan: &mut Plan, rng: &mut Random) {
    let has_users = plan.store.reaches_etcd_level() && !plan.store.is_small() && rng.permille(600);
    plan.store.users_every =
        if has_users { rng.pick(&[20 * MILLISECOND, 60 * MILLISECOND]) } else { NEVER };
}

fn read(consistency: Consistency, scope: Scope) -> Operation {
    Operation::Read { consistency, level: FeatureLevel::BASE, scope }
}

impl World {
    pub(super) fn has_users(&self) -> bool {
        self.plan.store.users_every != NEVER
    }

    /// The identity of all clients other than the users.
    pub(super) fn default_caller(&self) -> Caller {
        if self.has_users() { Caller::certificate(ROOT) } else { Caller::Anonymous }
    }

    /// Submits a request, whether or not the earlier ones have ended.
    pub(super) fn on_user(&mut self) -> Result<(), Broken> {
        if self.has_no_faults {
            return Ok(());
        }
        let rng = &mut self.rng.single(Single::User, [self.now().0, 0, 0]);
        self.plan_in(1 + rng.below(2 * self.plan.store.users_every), Happening::User);
        let model = &self.checks.model;
        if model.bounds().raised_at.is_none() {
            return Ok(());
        }
        let root = model.auth.latest().users.get(ROOT);
        if root.is_none_or(|root| root.roles.is_empty()) {
            let Some(leader) = self.leader().filter(|_| rng.permille(300)) else { return Ok(()) };
            for change in self.draw(rng).setup() {
                self.change_users(leader, (Caller::certificate(ROOT), change), rng)?;
            }
            return Ok(());
        }
        if rng.permille(250) {
            let mut draw = self.draw(rng);
            let (change, user) = (draw.change(), draw.rng.pick(&USERS));
            let caller = match change {
                _ if draw.rng.permille(100) => draw.caller(user),
                _ if change.is_for_servers() => Caller::Server,
                _ => Caller::certificate(ROOT),
            };
            self.change_users(rng.place(self.servers.len()), (caller, change), rng)?;
        }
        // It is often in flight together with the change.
        self.request_as_user(rng)
    }

    fn draw<'a>(&'a self, rng: &'a mut Random) -> Draw<'a> {
        Draw { rng, model: &self.checks.model, number: self.users.requests + 1 }
    }

    fn change_users(
        &mut self,
        server: usize,
        (caller, change): (Caller, AuthChange),
        rng: &mut Random,
    ) -> Result<(), Broken> {
        let is_direct =
            self.leader() == Some(server) && caller != Caller::Server && rng.permille(500);
        let tag = is_direct.then(|| self.next_tag(ROOT, rng));
        let command = Extension::Auth(change).to_bytes(tag);
        self.write_as(server, caller, (command, Vec::new()), tag)
    }

    fn request_as_user(&mut self, rng: &mut Random) -> Result<(), Broken> {
        let (user, any) = (rng.pick(&USERS), rng.place(self.servers.len()));
        let likely_leader = self.leader().filter(|_| rng.permille(900)).unwrap_or(any);
        let mut draw = self.draw(rng);
        let (caller, keys, lease) = (draw.caller(user), draw.keys(), draw.lease());
        let (server, routing) = rng.pick(&[(any, Routing::Forward), (likely_leader, REDIRECT)]);
        let (fresh, stale) = (Consistency::Linearizable, Consistency::Stale);
        let admin = |it| ("operator_request", Operation::Admin(Box::new(it)));
        let of_lease = |it| ("lease_request", Operation::Lease(Box::new(it)));
        let ((kind, operation), right) = match rng.below(32) {
            0..=5 => (("read", read(fresh, keys.clone().into())), Right::Read(keys)),
            6..=7 => (("read", read(stale, keys.clone().into())), Right::Read(keys)),
            8 => {
                let name = rng.pick(&USERS);
                (("read", read(fresh, Scope::User(name.into()))), Right::ShowUser(name.into()))
            }
            9..=12 => (of_lease(LeaseSubject::KeepAlive(lease)), Right::WriteLeased(lease)),
            13 => {
                (of_lease(LeaseSubject::Show(lease, Bytes::new())), Right::ReadLeased(Some(lease)))
            }
            14 => (of_lease(LeaseSubject::List(None)), Right::ReadLeased(None)),
            15 => (admin(Admin::Snapshot(fresh)), Right::Root),
            16 => (admin(Admin::TransferLeadership(Some(NO_MEMBER.into()))), Right::Root),
            _ => {
                let tag = (routing == REDIRECT).then(|| self.draw_tag(user, rng));
                let reads = if rng.permille(250) { vec![keys] } else { Vec::new() };
                let command = self.draw(rng).command(tag);
                return self.write_as(server, caller, (command, reads), tag);
            }
        };
        self.begin_as(server, (kind, caller, vec![right]), (operation, routing), None)
    }

    /// A user mostly writes in its own session, but also in that of another user or of a member.
    fn draw_tag(&mut self, user: &'static str, rng: &mut Random) -> SessionTag {
        let forwarded = self.checks.model.auth.forwarded.filter(|it| it.lowest_unanswered > 0);
        match (rng.below(16), forwarded) {
            // The member no longer waits for this sequence, so the write cannot mislead it even if
            // auth is disabled.
            (0, Some(tag)) => {
                let sequence = tag.lowest_unanswered - 1;
                SessionTag { session: tag.session, sequence, lowest_unanswered: sequence }
            }
            (1, _) => self.next_tag(rng.pick(&USERS), rng),
            _ => self.next_tag(user, rng),
        }
    }

    /// The sequence is the number of the next request, so no two users share one.
    fn next_tag(&mut self, user: &'static str, rng: &mut Random) -> SessionTag {
        let new = SessionId { start: self.checks.committed().0, nonce: rng.draw() };
        let (session, sequence) =
            (*self.users.sessions.entry(user).or_insert(new), self.users.requests + 1);
        SessionTag { session, sequence, lowest_unanswered: sequence.saturating_sub(SESSION_WINDOW) }
    }

    /// A write without a session is forwarded.
    fn write_as(
        &mut self,
        server: usize,
        caller: Caller,
        (command, reads): (Bytes, Vec<Keys>),
        tag: Option<SessionTag>,
    ) -> Result<(), Broken> {
        let body = EncodedCommand::from_bytes(&command).expect("it is a command").body;
        let rights = rights_of(&body, &reads).expect("a client may send it");
        let proposal = Proposal::new(command.clone(), &CommandLimits::default());
        let proposal = proposal.and_then(|it| it.reading(reads)).expect("it is valid");
        let routing = if tag.is_some() { REDIRECT } else { Routing::Forward };
        let (operation, session) = (Operation::Propose(proposal), tag.map(|tag| tag.session));
        self.begin_as(server, ("write", caller, rights), (operation, routing), session)
    }

    fn begin_as(
        &mut self,
        server: usize,
        (kind, caller, rights): (&'static str, Caller, Vec<Right>),
        (operation, routing): (Operation, Routing),
        session: Option<SessionId>,
    ) -> Result<(), Broken> {
        self.users.requests += 1;
        // A deposed leader may start a transfer under its own permissions, which has no effect.
        let since = match is_stale(&operation) || is_transfer(&operation) {
            true => self.applied_by(server),
            false => self.checks.committed(),
        };
        let (number, claim) = (self.users.requests, Claim { kind, caller, rights, since });
        let request = UserRequest { number, claim, operation, routing, session, attempts: 0 };
        self.attempt_as_user(server, Box::new(request))
    }

    fn applied_by(&self, server: usize) -> Index {
        let store = self.servers[server].process.as_ref().and_then(|it| it.store());
        Index(store.map_or(0, Store::applied))
    }

    pub(super) fn retry_as_user(&mut self, request: Box<UserRequest>) -> Result<(), Broken> {
        match self.leader().filter(|_| !self.has_no_faults) {
            Some(leader) => self.attempt_as_user(leader, request),
            None => Ok(()),
        }
    }

    fn attempt_as_user(&mut self, server: usize, mut open: Box<UserRequest>) -> Result<(), Broken> {
        let (it, moment) = (&self.servers[server], self.now());
        if it.process.is_none() || it.busy_until > moment {
            return Ok(());
        }
        open.attempts += 1;
        self.trace.count_event();
        self.trace.tell(moment, || format!("s{} gets {open:?}", server + 1));
        // The leader renews a lease on arrival, under the permissions that it has applied.
        let on_arrival = kept_alive(&open.operation)
            .map(|id| (id, Claim { since: self.applied_by(server), ..open.claim.clone() }))
            .filter(|(_, claim)| !claim.held_once(&self.checks.model));
        let remaining = |host: &mut SimHost<'_>| {
            let ((id, _), (leases, timers)) = (on_arrival.as_ref()?, host.lease_timers()?);
            Some(timers.remaining(leases, leases.get(*id)?))
        };
        let mut times = None;
        self.with_service(server, |service, host, now| {
            let request = Request {
                caller: open.claim.caller.clone(),
                connection: 7,
                deadline: now + std::time::Duration::from_micros(2 * SECOND),
                routing: open.routing,
                operation: open.operation.clone(),
            };
            let before = remaining(host);
            service.submit(host, now, Waiter::User(open), request);
            times = before.zip(remaining(host));
            service.before_turn(host, now);
        })?;
        let Some(((_, claim), times)) = on_arrival.zip(times) else { return Ok(()) };
        self.checks.switches.judge(self.checks.auth.on_forbidden_keep_alive(&claim, times))
    }

    /// After each turn, tries a stale read at a server that has yet to apply a change of users and
    /// roles that it had applied before its restart.
    pub(super) fn read_during_replay(&mut self, server: usize) -> Result<(), Broken> {
        let Some(node) = self.servers[server].node().filter(|_| self.has_users()) else {
            return Ok(());
        };
        if !self.checks.auth.on_turn(&self.checks.model, server, node) {
            return Ok(());
        }
        self.checks.auth.counts.add_if("auth_stale_read_during_a_replay", true);
        let (operation, caller) = (read(Consistency::Stale, Scope::Root), self.default_caller());
        let claim = Claim { kind: "read", caller, rights: Vec::new(), since: Index(0) };
        let (routing, session) = (REDIRECT, None);
        let request = UserRequest { number: 0, claim, operation, routing, session, attempts: 0 };
        self.attempt_as_user(server, Box::new(request))
    }

    pub(super) fn respond_to_user(
        &mut self,
        server: usize,
        open: Box<UserRequest>,
        result: Result<ResponseBody, ServiceError>,
    ) -> Result<(), Broken> {
        let (now, number) = (self.now(), open.number);
        self.trace.note(&[number, now.0, u64::from(result.is_ok())]);
        self.trace.tell(now, || format!("user request {number}: {:?}", result.as_ref().err()));
        let checked = self.check_response(server, &open, &result);
        self.checks.switches.judge(checked)?;
        let rng = &mut self.rng.single(Single::User, [number, open.attempts, 1]);
        let retry_permille = match result.map_err(|error| error.kind) {
            Ok(ResponseBody::Written(
                _,
                Err(WriteError::Refused(_, Refusal::SessionExpired { .. })),
            )) => {
                self.users.sessions.retain(|_, session| Some(*session) != open.session);
                0
            }
            // The response may be lost, and then the client sends the write again.
            Ok(_) | Err(ErrorKind::Auth(AuthError::PermissionDenied(_))) => 300,
            Err(ErrorKind::Auth(_)) => 0,
            Err(_) => 900,
        };
        if open.session.is_some() && open.attempts < ATTEMPTS_MAX && rng.permille(retry_permille) {
            self.plan_in(rng.below(RETRY_MICROS_MAX), Happening::UserRetry(open));
        }
        Ok(())
    }

    fn check_response(
        &mut self,
        server: usize,
        UserRequest { number, claim, operation, attempts, .. }: &UserRequest,
        result: &Result<ResponseBody, ServiceError>,
    ) -> Result<(), Broken> {
        let (auth, model) = (&mut self.checks.auth, &self.checks.model);
        let error = match result {
            Ok(ResponseBody::View(view)) => {
                let index = Index(view.applied());
                if is_stale(operation) {
                    auth.on_stale_read(model, server, index)?;
                }
                return auth.on_allowed(model, claim, Some(index));
            }
            Ok(ResponseBody::Written(_, Err(WriteError::Refused(..)))) => {
                return Ok(());
            }
            Ok(_) => return auth.on_allowed(model, claim, None),
            Err(error) => error,
        };
        let denial = match error.kind {
            ErrorKind::Invalid if is_transfer(operation) => None,
            // A token was requested for a password that has changed since.
            ErrorKind::Auth(AuthError::WrongPassword) => None,
            ErrorKind::Auth(it) => Some(it).filter(|it| it.is_denied() || it.is_unauthenticated()),
            _ => return Ok(()),
        };
        let Some(denial) = denial else { return auth.on_allowed(model, claim, None) };
        auth.counts.add_if("auth_retry_denied", denial == AuthError::RetryDenied);
        // A caller without a valid identity cannot use its session, so it learns nothing about the
        // attempts that it made itself before.
        let is_final = *attempts == 1 || matches!(denial, AuthError::PermissionDenied(_));
        if is_final && error.effect == Effect::NotApplied && claim.kind == "write" {
            auth.on_write_denied(*number);
        }
        auth.on_denied(model, claim)
    }
}

fn is_stale(operation: &Operation) -> bool {
    matches!(operation, Operation::Read { consistency: Consistency::Stale, .. })
}

fn is_transfer(operation: &Operation) -> bool {
    matches!(operation, Operation::Admin(it) if matches!(**it, Admin::TransferLeadership(_)))
}

fn kept_alive(operation: &Operation) -> Option<LeaseId> {
    let Operation::Lease(subject) = operation else { return None };
    if let LeaseSubject::KeepAlive(id) = **subject { Some(id) } else { None }
}
