//! Which servers there are, which of them have a connection, and which one to ask next. What is
//! decided here is decided under one short lock; connecting happens in tasks of its own, one per
//! server at most, and all callers share the result.
//!
//! A socket belongs to the runtime that opened it, and is read only while that runtime runs. So a
//! client that is shared by several runtimes has a connection to a server in each of them.

mod addresses;
mod attempt;
mod logins;
mod members;
mod paths;
mod two_clusters;

pub(super) use members::refresh_members;

use super::connect::{ConnectError, Expected};
use super::connection::Connection;
use super::endpoint::Endpoint;
use super::login::login_timeout;
use super::options::{Redirect, RetryLimit, Settings};
use super::security::Security;
use crate::store::auth::AuthError;
use crate::wire::LeaderHint;
use addresses::Addresses;
use members::ListVersion;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::runtime::{self, Handle};
use tokio::sync::Notify;
use tokio::task::AbortHandle;
use tokio::time::Instant;

/// A server that does not accept within this time is taken for absent.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// If one server takes longer than this to accept, the next one is tried beside it.
const STAGGER: Duration = Duration::from_millis(100);
/// The first pause before a server that could not be reached is tried again.
const BACK_OFF_MIN: Duration = Duration::from_millis(10);
/// The pause doubles up to this.
const BACK_OFF_MAX: Duration = Duration::from_millis(200);
/// The most servers that a client remembers in addition to the configured ones.
const LEARNED_MAX: usize = 64;
/// How long a server that a call or a redirect has named stays known although it is not a member.
const NAMED_RETENTION: Duration = Duration::from_secs(10);

/// A tokio runtime; `None` outside of one, where nothing can be connected.
type RuntimeId = Option<runtime::Id>;

fn current_runtime() -> RuntimeId {
    Handle::try_current().ok().map(|handle| handle.id())
}

/// All servers that a client knows of.
#[derive(Debug)]
pub(super) struct ServerPool {
    state: Mutex<State>,
    /// Tells everybody who waits that the state of some server has changed.
    changed: Notify,
    cluster: Option<String>,
    redirect: Redirect,
    security: Security,
    login_timeout: Duration,
    /// How long the search for another cluster may take; `None` if any cluster will do.
    rival_timeout: Option<Duration>,
}

#[derive(Debug, Default)]
struct State {
    servers: BTreeMap<ServerIndex, Server>,
    next_index: ServerIndex,
    /// Who leads, as far as is known, and the term of that knowledge.
    leader: Option<usize>,
    leader_term: u64,
    /// Who answered last.
    preferred: usize,
    cluster_id: Option<[u8; 16]>,
    /// Whether a server has reported another cluster of the same name.
    has_heard_of_rival: bool,
    /// The version of the newest member list.
    list_version: ListVersion,
    /// The server that last sent an up-to-date member list.
    list_source: Option<ServerIndex>,
    /// The task that refreshes the member list, for each runtime that has connected.
    refreshers: HashMap<RuntimeId, AbortHandle>,
}

#[derive(Debug)]
struct Server {
    addresses: Addresses,
    /// Until this time, the server is kept even if the member list lacks it.
    keep_until: Option<Instant>,
    /// The connection of each runtime that has used the client; almost always there is one.
    connections: HashMap<RuntimeId, ConnectionState>,
    /// Where it has last offered to relay connections to the others.
    relays_at: Option<String>,
    /// How many attempts in a row have failed.
    failures: u32,
}

#[derive(Debug)]
enum ConnectionState {
    Idle,
    Connecting { since: Instant },
    Live(Arc<Connection>),
    Failed { error: ConnectError, at: Instant, retry_at: Instant },
}

/// Which servers a caller can use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ServerChoice {
    /// The leader if it is known, else any.
    Leader,
    /// Any.
    Any,
    /// This one only.
    Only(ServerIndex),
}

/// Identifies a server in the pool. The index of a removed server is never reused.
pub(super) type ServerIndex = usize;

/// A server that can be asked.
#[derive(Clone, Debug)]
pub(super) struct PooledConnection {
    pub(super) index: ServerIndex,
    pub(super) connection: Arc<Connection>,
    /// How many servers are known beside it.
    pub(super) others: usize,
}

/// Why no server could be reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unreachable {
    /// Each was tried, and none will accept until an operator changes something.
    ForGood,
    /// Most servers have rejected the login, so the others would too.
    Login(AuthError),
    /// The only server that would do could not be reached at the first try.
    TheOnlyOne,
}

/// What to do next.
enum ReachPlan {
    Use(PooledConnection),
    WaitUntil(Instant),
    GiveUp(Unreachable),
}

/// Whether a hint leads anywhere.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HintResult {
    /// To this server, which is worth asking.
    Followed(ServerIndex),
    /// To one that was just found to be gone, or nowhere.
    Stale,
}

impl ServerPool {
    pub(super) fn new(endpoints: Vec<Endpoint>, settings: &Settings) -> ServerPool {
        let Settings { cluster, redirect, security, .. } = settings.clone();
        let login_timeout = login_timeout(settings.timeout);
        let next_index = endpoints.len();
        let servers = endpoints.into_iter().map(Addresses::configured).map(Server::new);
        let state =
            State { servers: servers.enumerate().collect(), next_index, ..State::default() };
        ServerPool {
            state: Mutex::new(state),
            changed: Notify::new(),
            cluster,
            redirect,
            security,
            login_timeout,
            rival_timeout: (!settings.only_inspects)
                .then(|| two_clusters::WAIT_MAX.min(settings.timeout / 5)),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The servers that are known, in the order in which they were learned of.
    pub(super) fn endpoints(&self) -> BTreeMap<ServerIndex, Endpoint> {
        self.state().servers.iter().map(|(index, it)| (*index, it.endpoint().clone())).collect()
    }

    /// The server at an address, which becomes known if it is not.
    pub(super) fn find_or_add(&self, endpoint: &Endpoint) -> Option<ServerIndex> {
        self.state().find_or_add(endpoint)
    }

    /// Why the server could not be reached the last time.
    pub(super) fn last_failure(&self, index: ServerIndex) -> Option<ConnectError> {
        match self.state().servers.get(&index)?.connection_of(current_runtime()) {
            Some(ConnectionState::Failed { error, .. }) => Some(error.clone()),
            _ => None,
        }
    }

    /// The address of a server, and what it must be.
    pub(super) fn target(&self, index: ServerIndex) -> Option<(Endpoint, Expected)> {
        let state = self.state();
        let endpoint = state.servers.get(&index)?.endpoint().clone();
        let expected = Expected {
            node: endpoint.id.clone(),
            cluster: self.cluster.clone(),
            cluster_id: state.cluster_id,
            fingerprint: None,
            security: self.security.clone(),
            login_timeout: self.login_timeout,
            relay: state.relay_to(index),
        };
        Some((endpoint, expected))
    }

    /// A connection to a server that is wanted, as soon as there is one. The server `avoid` comes
    /// last. Waits without end, unless `retry_limit` ends it: the caller has a deadline.
    pub(super) async fn reach(
        self: &Arc<ServerPool>,
        choice: ServerChoice,
        avoid: Option<ServerIndex>,
        retry_limit: RetryLimit,
    ) -> Result<PooledConnection, Unreachable> {
        if let Some(pooled) = self.try_connected(choice, avoid) {
            return Ok(pooled);
        }
        let begun = Instant::now();
        loop {
            let changed = self.changed.notified();
            let mut changed = std::pin::pin!(changed);
            changed.as_mut().enable();
            let until = match self.plan(choice, avoid, retry_limit, begun) {
                ReachPlan::Use(pooled) => return Ok(pooled),
                ReachPlan::GiveUp(why) => return Err(why),
                ReachPlan::WaitUntil(until) => until,
            };
            // Either wakes us; both mean to plan again.
            let _ = tokio::time::timeout_at(until, changed).await;
        }
    }

    /// The server of first choice, if it has a connection: the common case, without any wait.
    pub(super) fn try_connected(
        &self,
        choice: ServerChoice,
        avoid: Option<ServerIndex>,
    ) -> Option<PooledConnection> {
        let state = self.state();
        let index = match choice {
            ServerChoice::Only(index) => index,
            ServerChoice::Leader => state.leader.unwrap_or(state.preferred),
            ServerChoice::Any => state.preferred,
        };
        match state.servers.get(&index)?.connection_of(current_runtime())? {
            ConnectionState::Live(connection) if avoid != Some(index) && connection.is_open() => {
                let others = state.servers.len() - 1;
                Some(PooledConnection { index, connection: Arc::clone(connection), others })
            }
            _ => None,
        }
    }

    fn plan(
        self: &Arc<ServerPool>,
        choice: ServerChoice,
        avoid: Option<ServerIndex>,
        retry_limit: RetryLimit,
        begun: Instant,
    ) -> ReachPlan {
        let (now, runtime) = (Instant::now(), current_runtime());
        let mut state = self.state();
        if let Some(error) = state.rejected_login(choice, runtime, begun) {
            return ReachPlan::GiveUp(Unreachable::Login(error));
        }
        let mut wake_at: Option<Instant> = None;
        let mut hopeless = true;
        let others = state.servers.len().saturating_sub(1);
        for index in state.order(choice, avoid) {
            let Some(server) = state.servers.get_mut(&index) else { continue };
            let link = server.connection_in(runtime);
            let wait_until = match link {
                ConnectionState::Live(connection) if connection.is_open() => {
                    let connection = Arc::clone(connection);
                    return ReachPlan::Use(PooledConnection { index, connection, others });
                }
                ConnectionState::Failed { at, error, .. }
                    if *at >= begun && error.is_permanent() =>
                {
                    continue;
                }
                ConnectionState::Failed { at, retry_at, .. }
                    if retry_limit == RetryLimit::OneAttempt
                        && (*at >= begun || *retry_at > now) =>
                {
                    continue;
                }
                ConnectionState::Failed { retry_at, .. } if *retry_at > now => *retry_at,
                ConnectionState::Connecting { since } => *since + STAGGER,
                ConnectionState::Idle
                | ConnectionState::Live(_)
                | ConnectionState::Failed { .. } => {
                    *link = ConnectionState::Connecting { since: now };
                    tokio::spawn(Arc::clone(self).connect(index));
                    now + STAGGER
                }
            };
            hopeless = false;
            if wait_until > now {
                wake_at = Some(wake_at.map_or(wait_until, |earlier| earlier.min(wait_until)));
                if matches!(link, ConnectionState::Connecting { .. }) {
                    break;
                }
            }
        }
        match (hopeless, choice) {
            (false, _) => ReachPlan::WaitUntil(wake_at.unwrap_or(now + CONNECT_TIMEOUT)),
            (true, ServerChoice::Only(_)) => ReachPlan::GiveUp(Unreachable::TheOnlyOne),
            (true, ServerChoice::Leader | ServerChoice::Any) => {
                ReachPlan::GiveUp(Unreachable::ForGood)
            }
        }
    }

    /// Notes that a server answered.
    pub(super) fn note_answer(&self, index: ServerIndex) {
        self.state().preferred = index;
    }

    /// Notes that a server could not answer in time: another one is to be asked first.
    pub(super) fn note_late(&self, index: ServerIndex) {
        let mut state = self.state();
        if state.preferred == index {
            let next = state.indexes_from(index + 1).next();
            state.preferred = next.unwrap_or(index);
        }
    }

    /// Notes that a server carried out a write, so it leads.
    pub(super) fn note_leader(&self, index: ServerIndex) {
        let mut state = self.state();
        let is_known = state.leader == Some(index);
        (state.leader, state.preferred) = (Some(index), index);
        if !is_known {
            let _leader = state.servers.get(&index).map(|it| it.endpoint().to_string());
            drop(state);
            report!(INFO, leader = _leader, "found the leader");
        }
    }

    /// The server that last responded as the leader, or else the one that last responded.
    pub(super) fn likely_leader(&self) -> ServerIndex {
        let state = self.state();
        state.leader.unwrap_or(state.preferred)
    }

    /// Notes that a server no longer leads, or cannot be reached.
    pub(super) fn forget_leader(&self, index: ServerIndex) {
        let mut state = self.state();
        if state.leader == Some(index) {
            state.leader = None;
        }
    }

    /// Takes a server's word for who leads.
    pub(super) fn follow(&self, from: ServerIndex, hint: Option<&LeaderHint>) -> HintResult {
        let mut state = self.state();
        if state.leader == Some(from) {
            state.leader = None;
        }
        let Some(hint) = hint else { return HintResult::Stale };
        if hint.term < state.leader_term {
            return state.leader.map_or(HintResult::Stale, HintResult::Followed);
        }
        let endpoint = Endpoint { id: Some(hint.id.clone()), address: hint.address.clone() };
        let Some(index) = state.find_or_add(&endpoint) else { return HintResult::Stale };
        if let Some(server) = state.servers.get_mut(&index)
            && server.addresses.hint(&hint.address)
        {
            // The failures were at other addresses, so the new one is tried at once.
            server.connections.retain(|_, it| !matches!(it, ConnectionState::Failed { .. }));
        }
        if index == from {
            return HintResult::Stale;
        }
        let link = state.servers.get(&index).and_then(|it| it.connection_of(current_runtime()));
        let gone = match link {
            Some(ConnectionState::Failed { retry_at, .. }) => *retry_at > Instant::now(),
            _ => false,
        };
        if gone {
            return HintResult::Stale;
        }
        (state.leader, state.leader_term) = (Some(index), hint.term);
        HintResult::Followed(index)
    }
}

impl Drop for ServerPool {
    /// Connections end with the last of those who use them, once what is queued was sent.
    fn drop(&mut self) {
        let mut state = self.state();
        state.refreshers.values().for_each(AbortHandle::abort);
        state.servers.values_mut().for_each(Server::disconnect);
    }
}

impl State {
    /// The servers in the order in which a caller should try them.
    fn order(&self, choice: ServerChoice, avoid: Option<ServerIndex>) -> VecDeque<ServerIndex> {
        let leader = match choice {
            ServerChoice::Only(index) => return VecDeque::from([index]),
            ServerChoice::Leader => self.leader,
            ServerChoice::Any => None,
        };
        let others = self.indexes_from(self.preferred);
        let mut order: VecDeque<_> = others.filter(|index| Some(*index) != leader).collect();
        if let Some(leader) = leader {
            order.push_front(leader);
        }
        if let Some(at) = order.iter().position(|index| Some(*index) == avoid) {
            order.remove(at);
            order.extend(avoid);
        }
        order
    }

    /// All indexes, starting at `first` and wrapping around.
    fn indexes_from(&self, first: ServerIndex) -> impl Iterator<Item = ServerIndex> {
        self.servers.range(first..).chain(self.servers.range(..first)).map(|(index, _)| *index)
    }

    fn find(&self, matches: impl Fn(&Endpoint) -> bool) -> Option<ServerIndex> {
        self.servers.iter().find(|(_, server)| matches(server.endpoint())).map(|(index, _)| *index)
    }

    fn find_by_id(&self, id: &str) -> Option<ServerIndex> {
        self.find(|known| known.id.as_deref() == Some(id))
    }

    /// Finds a server by its ID, or else by its address. A known server keeps its addresses.
    fn find_or_add(&mut self, endpoint: &Endpoint) -> Option<ServerIndex> {
        let by_address = |known: &Endpoint| {
            known.address == endpoint.address && (known.id.is_none() || endpoint.id.is_none())
        };
        let found = endpoint.id.as_ref().and_then(|id| self.find_by_id(id));
        let found = found.or_else(|| self.find(by_address));
        let index = found.or_else(|| self.add(Addresses::learned(endpoint.clone())))?;
        self.servers.get_mut(&index)?.keep_until = Some(Instant::now() + NAMED_RETENTION);
        Some(index)
    }

    fn add(&mut self, addresses: Addresses) -> Option<ServerIndex> {
        let learned = self.servers.values().filter(|server| !server.addresses.is_configured());
        if learned.count() >= LEARNED_MAX {
            return None;
        }
        let index = self.next_index;
        self.next_index += 1;
        self.servers.insert(index, Server::new(addresses));
        Some(index)
    }

    fn remove(&mut self, index: ServerIndex) -> Option<Addresses> {
        let mut server = self.servers.remove(&index)?;
        server.disconnect();
        self.leader = self.leader.filter(|leader| *leader != index);
        Some(server.addresses)
    }

    /// Records where a server has responded. A configured endpoint without an ID may turn out to
    /// be a server that was also learned under another address; the two entries become one.
    fn identify(&mut self, index: ServerIndex, endpoint: Endpoint) {
        let is_configured = |index| Some(self.servers.get(&index)?.addresses.is_configured());
        let duplicate = self.find(|known| known.id == endpoint.id).filter(|other| {
            is_configured(index) == Some(true) && is_configured(*other) == Some(false)
        });
        let duplicate = duplicate.and_then(|other| self.remove(other));
        let Some(server) = self.servers.get_mut(&index) else { return };
        server.addresses.current = endpoint;
        if let Some(duplicate) = duplicate {
            server.addresses.merge(duplicate);
        }
    }

    fn failed(&mut self, index: ServerIndex, runtime: RuntimeId, error: ConnectError) {
        if self.leader == Some(index) {
            self.leader = None;
        }
        let Some(server) = self.servers.get_mut(&index) else { return };
        let pause = BACK_OFF_MIN * 2u32.saturating_pow(server.failures.min(8));
        server.failures = server.failures.saturating_add(1);
        let at = Instant::now();
        let retry_at = at + pause.min(BACK_OFF_MAX);
        *server.connection_in(runtime) = ConnectionState::Failed { error, at, retry_at };
    }
}

impl ConnectionState {
    fn is_open(&self) -> bool {
        matches!(self, ConnectionState::Live(connection) if connection.is_open())
    }
}

impl Server {
    fn new(addresses: Addresses) -> Server {
        let connections = HashMap::new();
        Server { addresses, keep_until: None, connections, relays_at: None, failures: 0 }
    }

    fn endpoint(&self) -> &Endpoint {
        &self.addresses.current
    }

    /// Stops using the connections. Each one closes when its requests in flight have completed.
    fn disconnect(&mut self) {
        self.connections.retain(|_, state| {
            if let ConnectionState::Live(connection) = state {
                connection.hang_up();
            }
            matches!(state, ConnectionState::Connecting { .. })
        });
    }

    fn connection_of(&self, runtime: RuntimeId) -> Option<&ConnectionState> {
        self.connections.get(&runtime)
    }

    /// The connection of a runtime, to be changed. What runtimes that have ended left is forgotten.
    fn connection_in(&mut self, runtime: RuntimeId) -> &mut ConnectionState {
        if !self.connections.contains_key(&runtime) {
            self.connections.retain(|_, link| match link {
                ConnectionState::Live(connection) => connection.is_open(),
                ConnectionState::Connecting { .. } => true,
                ConnectionState::Idle | ConnectionState::Failed { .. } => false,
            });
        }
        self.connections.entry(runtime).or_insert(ConnectionState::Idle)
    }
}
