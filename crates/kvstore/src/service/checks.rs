//! The checks that a request must pass, in their order. Each check passes, makes the request wait,
//! or refuses it.

use raft::node::{Node, RoleName};

use super::error::ServiceError;
use super::host::Host;
use super::prefix_quota::has_prefix_quotas;
use super::request::{Access, Operation, Requester, Routing};
use super::stage::{Hold, Stage};
use super::state::Service;
use super::table::{Key, Pending};
use super::{alarm, authorize, quota, refusal};
use crate::leader::maintenance::has_applied_own_term;
use crate::store::FeatureLevel;

const CATCHING_UP: &str =
    "this server is still catching up after its start; retry, or use another server";

impl<R: Requester> Service<R> {
    /// Decides whether a write goes to the replica now. Returns the part of the storage quota that
    /// it then holds. Whether the caller may make a command is decided when it is applied.
    #[inline]
    pub(super) fn check_write(&mut self, host: &mut impl Host, key: Key) -> Result<u64, Hold> {
        let pending = &self.table[key];
        self.check_serving(host)?;
        self.check_leading(host, pending)?;
        self.check_level(host, pending)?;
        self.check_quotas_known(host, pending)?;
        authorize::check_confirmed(host, &pending.request)?;
        self.check_compared_values(host, pending)?;
        alarm::check(host, &pending.request.operation)?;
        self.check_prefix_quotas(host, key)?;
        quota::check(host, &self.table[key], self.table.queues())
    }

    /// Decides whether any other request is served now, from what this server has applied.
    #[inline]
    pub(super) fn check_read(&self, host: &impl Host, pending: &Pending<R>) -> Result<(), Hold> {
        let operation = &pending.request.operation;
        let access = operation.access();
        if access == Access::Local {
            return match operation.shows_log() && self.catch_up.is_behind_leader(host) {
                true => Err(refusal::not_ready(host, CATCHING_UP).into()),
                false => Ok(()),
            };
        }
        self.check_serving(host)?;
        if access == Access::LeaderRead {
            self.check_leading(host, pending)?;
            self.check_level(host, pending)?;
            return Err(Hold::Wait(Stage::Confirming));
        }
        let node = self.check_replica(host, pending)?;
        refusal::check_quarantine_for(host, operation)?;
        if access == Access::StaleRead {
            return Ok(self.check_caught_up(host)?);
        }
        refusal::awaiting_snapshot(host).map_or(Ok(()), Err)?;
        self.check_leader_known(host, node, pending)?;
        Err(Hold::Wait(Stage::Confirming))
    }

    /// Whether this server accepts new requests.
    pub(super) fn check_serving(&self, host: &impl Host) -> Result<(), ServiceError> {
        if self.is_stopping {
            return Err(ServiceError::shutting_down());
        }
        let awaited = || refusal::awaited_members(host.node()?.configuration());
        host.unavailable_reason()
            .or_else(awaited)
            .map_or(Ok(()), |reason| Err(refusal::not_ready(host, reason)))
    }

    /// A server has no replica until it belongs to a cluster.
    #[inline]
    fn check_replica<'h>(
        &self,
        host: &'h impl Host,
        pending: &Pending<R>,
    ) -> Result<&'h Node, Hold> {
        host.node().ok_or_else(|| Hold::Wait(self.leader_wait(host, pending)))
    }

    #[inline]
    fn check_leading(&self, host: &impl Host, pending: &Pending<R>) -> Result<(), Hold> {
        let node = self.check_replica(host, pending)?;
        if node.role() != RoleName::Leader && node.leader().is_some() {
            return Err(refusal::not_leader(host).into());
        }
        refusal::check_quarantine_for(host, &pending.request.operation)?;
        self.check_leader_known(host, node, pending)
    }

    #[inline]
    fn check_leader_known(
        &self,
        host: &impl Host,
        node: &Node,
        pending: &Pending<R>,
    ) -> Result<(), Hold> {
        if node.role() == RoleName::Leader {
            Ok(())
        } else if pending.request.routing == Routing::LeaderOnly {
            Err(refusal::not_leader(host).into())
        } else if node.leader().is_none() {
            Err(Hold::Wait(self.leader_wait(host, pending)))
        } else {
            Ok(())
        }
    }

    /// Waits until this leader has applied the entries of all earlier leaders.
    pub(super) fn check_own_term(
        &self,
        host: &impl Host,
        pending: &Pending<R>,
    ) -> Result<(), Hold> {
        match host.node().is_some_and(has_applied_own_term) {
            true => Ok(()),
            false => Err(Hold::Wait(self.leader_wait(host, pending))),
        }
    }

    #[inline]
    fn check_level(&self, host: &impl Host, pending: &Pending<R>) -> Result<(), Hold> {
        let (level, operation) = (host.level(), &pending.request.operation);
        if level >= FeatureLevel::SUPPORTED {
            return Ok(());
        }
        // A new leader first learns the level, and in a new cluster raises it before any write.
        self.check_own_term(host, pending)?;
        if operation.level() > level {
            return Err(refusal::level_too_low(host, operation.level()).into());
        }
        if let Operation::Propose(proposal) = operation
            && let Err((invalid, level)) = proposal.check_old_limits(level)
        {
            return Err(refusal::size_needs_level(&invalid, level).into());
        }
        Ok(())
    }

    /// The entries of earlier leaders hold no part of a quota, so they must be applied first.
    #[inline]
    fn check_quotas_known(&self, host: &impl Host, pending: &Pending<R>) -> Result<(), Hold> {
        match host.quota().is_some() || has_prefix_quotas(host) {
            true => self.check_own_term(host, pending),
            false => Ok(()),
        }
    }

    fn check_caught_up(&self, host: &impl Host) -> Result<(), ServiceError> {
        let message = match host.unconfirmed_through() {
            Some(last) => format!(
                "this server has log entries up to {last} but has not learned since its restart \
                 which of them are committed; a stale read could miss them all"
            ),
            None if self.catch_up.is_replaying(host) || self.catch_up.is_behind_leader(host) => {
                CATCHING_UP.into()
            }
            None => return Ok(()),
        };
        Err(refusal::not_ready(host, message))
    }
}
