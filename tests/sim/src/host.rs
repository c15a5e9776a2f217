//! A simulated server as the host of the production service.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use kvstore::leader::lease_timers::LeaseTimers;
use kvstore::leader::maintenance::Maintenance;
use kvstore::leader::quota::Quota;
use kvstore::peer_identity::KnownPeers;
use kvstore::service::{
    AdmissionLimits, ErrorCause, ErrorKind, ForwardMessage, Host, Inspection, Machine, Operation,
    Report, Request, Requester, Response, Routing, SendError, Service, ServiceError,
    ServiceOptions, ValueCheck, completed_number,
};
use kvstore::store::command::CommandLimits;
use kvstore::store::compression::{Compression, Compressor};
use kvstore::store::{Leases, WriteResult};
use kvstore::wire::admin::MemberChange;
use kvstore::wire::response::LeaderHint;
use raft::driver::{Driver, Input};
use raft::node::{Change, Event, Index, Member, NodeId};
use raft::replica::{Completion, Replica, Token};

use crate::check::Broken;

use super::alarms::AlarmRequest;
use super::client::Sent;
use super::holders::HolderRequest;
use super::network::{Network, Purpose, Said};
use super::recording_store::RecordingStore;
use super::server::{Asked, Process, address, number_of};
use super::stored_values::ValueReads;
use super::users::UserRequest;
use super::world::World;

/// The message that a simulated host supplies for a write that its disk has no room for.
pub(super) const DISK_FULL: &str = "no space";

/// How native clients are routed.
pub(super) const REDIRECT: Routing = Routing::Redirect { returns_during: None };

/// What waits for a response of the service.
pub(super) enum Waiter {
    /// A client, with the highest commit index of any server when its request arrived.
    Client(Asked, Sent, Index),
    Holder(HolderRequest),
    Watcher {
        watcher: usize,
        timer: u64,
    },
    /// The forwarded write with this number, which is cancelled when the flag is set.
    Forwarder(u64, Rc<Cell<bool>>),
    /// A write of the client that fills the quota.
    Filler {
        is_delete: bool,
    },
    Alarm(AlarmRequest),
    /// The client whose prefixes have quotas.
    Tenant {
        may_be_refused: bool,
    },
    User(Box<UserRequest>),
    /// The membership change at this position among the operator's requests.
    MemberChange(usize),
}

/// The nonce of a process also selects its compression and its limits on writes.
pub(super) fn service_options(nonce: u64) -> ServiceOptions {
    ServiceOptions {
        election_timeout: Duration::from_millis(super::server::TIMING.election_max_ms.into()),
        limits: CommandLimits::default(),
        nonce,
        compression: match nonce % 3 {
            0 => Compression::Always,
            _ => Compression::IfWorthwhile,
        },
        admission: match nonce / 3 % 3 {
            // One write at a time is in flight, and about five forwarded ones may wait.
            0 => AdmissionLimits { window_bytes: 1..=1, queued_bytes_max: 24 << 10 },
            _ => AdmissionLimits::default(),
        },
    }
}

impl Waiter {
    /// Each kind of client has a connection of its own, and forwarded writes share three.
    fn connection(&self) -> u32 {
        match self {
            Waiter::Forwarder(write, _) => (write % 3) as u32,
            Waiter::Client(..) => 3,
            Waiter::Holder(_) => 4,
            Waiter::Filler { .. } => 5,
            _ => 6,
        }
    }
}

impl Requester for Waiter {
    fn is_cancelled(&self) -> bool {
        matches!(self, Waiter::Forwarder(_, is_cancelled) if is_cancelled.get())
    }
}

pub(super) struct SimHost<'a> {
    number: usize,
    driver: &'a mut Driver<RecordingStore>,
    inbox: &'a mut Vec<Input>,
    maintenance: &'a mut Maintenance,
    known_peers: &'a KnownPeers,
    network: &'a Network,
    value_reads: &'a ValueReads,
    sent: Vec<Said>,
    requires_turn: bool,
}

impl Host for SimHost<'_> {
    type Machine = RecordingStore;

    fn replica(&self) -> Option<&Replica<RecordingStore>> {
        Some(self.driver.replica())
    }

    fn push(&mut self, input: Input) {
        self.inbox.push(input);
        self.requires_turn = true;
    }

    fn send(&mut self, to: Member, message: &ForwardMessage) -> Result<(), SendError> {
        let up = |path| self.network.up((path, Purpose::Raft));
        let dialed = up((self.number, number_of(to.id))).map(|up| &up.host);
        let accepted = up((number_of(to.id), self.number)).map(|up| &up.caller);
        let session = dialed.or(accepted.filter(|it| it.is_duplex));
        session.filter(|it| it.member == to).ok_or(SendError)?;
        self.sent.push(Said::Forward(to, message.clone()));
        Ok(())
    }

    fn run_check(&mut self, check: ValueCheck) {
        self.value_reads.as_server(|| check.run());
        self.requires_turn = true;
    }

    fn replica_mut(&mut self) -> Option<&mut Replica<RecordingStore>> {
        self.requires_turn = true;
        Some(self.driver.replica_mut())
    }

    fn machine_mut(&mut self) -> Option<&mut Machine> {
        Some(&mut self.driver.replica_mut().machine_mut()?.machine)
    }

    fn lease_timers(&mut self) -> Option<(&Leases, &mut LeaseTimers)> {
        let replica = self.driver.replica();
        let leases = replica.machine()?.store().leases();
        Some((leases, self.maintenance.lease_timers(replica.node())?))
    }

    fn quota(&self) -> Option<Quota> {
        self.maintenance.quota()
    }

    fn known_peers(&self) -> &KnownPeers {
        self.known_peers
    }

    fn leader_hint(&self) -> Option<LeaderHint> {
        let (id, term) = self.node()?.last_leader()?;
        Some(LeaderHint { id: id.to_string(), address: address(number_of(id)), term: term.0 })
    }

    fn unavailable_reason(&self) -> Option<String> {
        None
    }

    fn unconfirmed_through(&self) -> Option<Index> {
        // The service alone must hold back stale reads until the log is replayed.
        None
    }

    fn no_space_message(&self) -> String {
        DISK_FULL.to_owned()
    }

    fn inspect(&mut self, _: Inspection) -> Result<Report, ServiceError> {
        unreachable!("the checks look at servers directly")
    }

    fn resolve_change(&self, _: &MemberChange) -> Result<Change, ServiceError> {
        unreachable!("the operator gives its changes to the replica directly")
    }
}

impl World {
    /// Calls the service of a server, if it runs, and carries out what follows.
    pub(super) fn with_service(
        &mut self,
        server: usize,
        call: impl FnOnce(&mut Service<Waiter>, &mut SimHost<'_>, Duration),
    ) -> Result<(), Broken> {
        let (moment, it) = (self.now(), &mut self.servers[server]);
        let Some(Process { service, driver, inbox, maintenance, .. }) = &mut it.process else {
            return Ok(());
        };
        let configuration_index = driver.replica().node().configuration_index();
        let mut host = SimHost {
            number: server,
            driver,
            inbox,
            maintenance,
            known_peers: &it.known_peers,
            network: &self.network,
            value_reads: &it.value_reads,
            sent: Vec::new(),
            requires_turn: false,
        };
        call(service, &mut host, it.clock.read(moment));
        let SimHost { sent, requires_turn, .. } = host;
        service
            .check_invariants()
            .map_err(|what| Broken::new("requests keep their stages", what))?;
        let responses: Vec<_> = service.take_responses().collect();
        if driver.replica().node().configuration_index() != configuration_index {
            self.note_configuration(server);
        }
        let is_quota_refusal = |error: &ServiceError| error.cause == Some(ErrorCause::Quota);
        let refuses_peer = sent.iter().any(|said| {
            matches!(said, Said::Forward(_, ForwardMessage::Failed(_, it)) if is_quota_refusal(it))
        });
        let refuses_client = responses.iter().any(
            |response| matches!(response, (Waiter::Client(..), Err(it)) if is_quota_refusal(it)),
        );
        if refuses_peer || refuses_client {
            self.on_quota_refusal(server)?;
        }
        for said in &sent {
            self.send(server, said, 0)?;
        }
        if requires_turn {
            self.wake(server);
        }
        responses.into_iter().try_for_each(|(waiter, result)| self.respond(server, waiter, result))
    }

    /// A request reaches a server that runs.
    pub(super) fn submit(
        &mut self,
        server: usize,
        waiter: Waiter,
        (mut operation, routing): (Operation, Routing),
        timeout_micros: u64,
    ) -> Result<(), Broken> {
        self.trace.count_event();
        // Every other server has I/O threads, which compress its clients' writes.
        if let (0, Operation::Propose(proposal)) = (server % 2, &mut operation) {
            proposal.compress(&mut Compressor::new(Compression::Always));
        }
        let (caller, connection) = (self.default_caller(), waiter.connection());
        self.with_service(server, |service, host, now| {
            let deadline = now + Duration::from_micros(timeout_micros);
            let request = Request { caller, connection, deadline, routing, operation };
            service.submit(host, now, waiter, request);
            service.before_turn(host, now);
        })
    }

    /// Passes the completions of a turn to the leader's maintenance, the operator or the service.
    pub(super) fn complete(
        &mut self,
        server: usize,
        events: &[Event],
        completions: Vec<Completion<WriteResult>>,
    ) -> Result<(), Broken> {
        let now = Duration::from_micros(self.servers[server].clock.shown());
        let Some(process) = &mut self.servers[server].process else { return Ok(()) };
        let (mut for_service, mut completed) = (Vec::new(), BTreeSet::new());
        for completion in completions {
            if process.maintenance.on_completion(&completion, now) {
                continue;
            }
            let name = completed_number(&completion);
            if process.service.holds(name) && completed.insert(name) {
                for_service.push(completion);
                continue;
            }
            let Some(command) = process.orders.remove(&Token(name)) else {
                let what = format!("no request waits for {completion:?}");
                return Err(Broken::new("a request ends once", what));
            };
            if let Completion::Refused(..) = completion {
                self.checks.refusals.on_refused(command);
            }
        }
        self.with_service(server, |service, host, now| {
            service.after_turn(host, now, events, for_service);
        })
    }

    fn respond(
        &mut self,
        server: usize,
        waiter: Waiter,
        result: Result<Response, ServiceError>,
    ) -> Result<(), Broken> {
        let result = result.map(|response| response.body);
        // A watcher only waits for a revision of its server, and a user may inspect a server.
        if !matches!(waiter, Waiter::Watcher { .. } | Waiter::User(_)) {
            let checked = self.checks.reservations.on_client_response(result.is_ok());
            self.checks.switches.judge(checked)?;
        }
        match waiter {
            Waiter::Client(asked, what, committed) => {
                self.respond_to_client(server, (asked, what, committed), result)
            }
            Waiter::Holder(request) => self.respond_to_holder(server, request, result),
            Waiter::Watcher { watcher, timer } => {
                self.respond_to_watcher(watcher, timer, &result);
                Ok(())
            }
            Waiter::Filler { is_delete } => {
                self.respond_to_filler(is_delete, result.as_ref().err())
            }
            Waiter::Tenant { may_be_refused } => {
                self.respond_to_tenant(may_be_refused, result.as_ref().err())
            }
            Waiter::Alarm(request) => self.respond_to_alarm_operator(server, request, &result),
            Waiter::Forwarder(write, _) => self.respond_to_forwarder(server, write, result),
            Waiter::User(request) => self.respond_to_user(server, request, result),
            Waiter::MemberChange(request) => self.respond_to_member_change(request, &result),
        }
    }
}

/// The server to which an error redirects a client of `server`.
pub(super) fn redirect_of(error: &ServiceError, server: usize) -> Option<usize> {
    let hint = error.leader.as_ref().filter(|_| error.kind == ErrorKind::NotLeader);
    let leader = number_of(NodeId::new(&hint?.id).expect("a server's own id"));
    Some(leader).filter(|leader| *leader != server)
}
