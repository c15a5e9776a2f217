//! Finds out at once whether a leader has crashed. When the connection over which a leader's
//! appends came is closed by its other side, its process may be gone, or may have had another
//! reason. A dial to it tells.

use std::time::Duration;

use raft::driver::Input;
use raft::node::{Member, Term};
use tokio::time::Instant;

use super::Peers;
use super::connections::LeaderCrashCheck;
use super::dial::{ConnectError, Handshaken};
use crate::server::local::LocalMember;
use crate::server::state::Server;

/// A check that no dial has decided for so long is given up.
const CHECK_MAX: Duration = Duration::from_secs(1);

/// What a dial says of a leader that may have crashed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CrashCheckResult {
    /// That process leads no more.
    Crashed,
    /// It is there, or nothing can be said.
    NotProven,
    /// The next attempt may tell.
    RetrySoon,
}

impl LeaderCrashCheck {
    /// What an attempt to connect says. A refusal by the machine means that no process listens
    /// there; a machine that cannot be reached may be anywhere, and its server leading.
    pub(super) fn evaluate(self, result: &Result<Handshaken, ConnectError>) -> CrashCheckResult {
        match result {
            Err(ConnectError::NobodyListens) => CrashCheckResult::Crashed,
            Ok(Handshaken { session, .. }) => {
                let is_same = session.member.incarnation == self.leader.incarnation
                    && session.epoch.boot_id.boot == self.boot;
                if is_same { CrashCheckResult::NotProven } else { CrashCheckResult::Crashed }
            }
            Err(
                ConnectError::Refused(_)
                | ConnectError::TlsRequired(_)
                | ConnectError::RolledBack(_)
                | ConnectError::Tls(_),
            ) => CrashCheckResult::NotProven,
            Err(
                ConnectError::Unreachable(_)
                | ConnectError::NoTlsAnswer
                | ConnectError::NoAnswer(_)
                | ConnectError::OtherProgram(_),
            ) => match self.since.elapsed() > CHECK_MAX {
                true => CrashCheckResult::NotProven,
                false => CrashCheckResult::RetrySoon,
            },
        }
    }
}

impl Peers {
    /// The other side closed a connection over which it had sent appends. Unless its term is over,
    /// a dial is to tell whether it still leads.
    pub(super) fn check_leader_crash(&self, local: &LocalMember, check: LeaderCrashCheck) {
        // Its last appends may still be in the inbox, so what the replica knows is not asked.
        if local.node().is_some_and(|node| node.term() <= check.term) {
            let address = self.address_of(local, check.leader).map(str::to_string);
            self.connections.check_leader_crash(check, address);
        }
    }
}

impl Server {
    /// The leader of this term has exited or is unreachable. Its last sign of life was at `since`.
    pub(super) fn on_leader_gone(&mut self, (leader, term): (Member, Term), since: Instant) {
        self.failover.on_leader_crashed(since);
        self.inbox.push(Input::LeaderCrashed(leader, term));
        self.inbox.wake();
    }
}
