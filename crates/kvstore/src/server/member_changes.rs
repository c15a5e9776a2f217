//! Resolves the servers that a membership change names. A new server is named by its id alone. Its
//! incarnation comes from the server itself, which must be running, so that operators need not type
//! one and cannot mistype it.

use raft::node::{self, Member, NodeId};

use super::state::Server;
use super::text::shell_word;
use crate::peer_identity::HandshakeError;
use crate::service::{ErrorKind, ServiceError, parse_id};
use crate::store::FeatureLevel;
use crate::wire::admin::MemberChange;

impl Server {
    pub(super) fn change_for(&self, change: &MemberChange) -> Result<node::Change, ServiceError> {
        self.check_dispute(change)?;
        Ok(match change {
            MemberChange::AddVoter { id, address } => {
                let (member, address) = self.joining_member(parse_id(id)?, address.as_ref())?;
                node::Change::AddVoter { member, address }
            }
            MemberChange::AddLearner { id, address } => {
                let (member, address) = self.joining_member(parse_id(id)?, address.as_ref())?;
                node::Change::AddLearner { member, address }
            }
            MemberChange::Promote { id } => node::Change::Promote(parse_id(id)?),
            MemberChange::Remove { id } => node::Change::Remove(parse_id(id)?),
            MemberChange::Replace { old, new, address } => {
                let (member, address) = self.joining_member(parse_id(new)?, address.as_ref())?;
                node::Change::Replace { old: parse_id(old)?, member, address }
            }
        })
    }

    /// A leader in a dispute would not complete a change that needs a new voter.
    fn check_dispute(&self, change: &MemberChange) -> Result<(), ServiceError> {
        let replaced = match change {
            MemberChange::Remove { .. } => return Ok(()),
            MemberChange::Replace { old, .. } => Some(parse_id(old)?),
            _ => None,
        };
        let me = self.local.me.id;
        let comparison = self.local.comparison().filter(|it| it.blocks_new_member(me, replaced));
        let Some(warning) = comparison.and_then(|it| it.warning()) else { return Ok(()) };
        let text = format!("{me} cannot add a member now: {warning}");
        Err(ServiceError::not_applied(ErrorKind::Invalid, text))
    }

    /// The server with this id that is waiting to join or is already a learner, and its address.
    fn joining_member(
        &self,
        id: NodeId,
        address: Option<&String>,
    ) -> Result<(Member, String), ServiceError> {
        if let Some(request) = self.peers.join_request(id) {
            self.check_level_of(id, request.level())?;
            if let Some(other) = address.filter(|address| **address != request.address) {
                let text = format!(
                    "{id} advertises the address {}, not {other}; use that address, or start {id} \
                     with --addr {other}",
                    request.address
                );
                return Err(ServiceError::not_applied(ErrorKind::Invalid, text));
            }
            if address.is_none() && self.authorizer.is_unconfirmed_applicant(&self.local, request) {
                let text = format!(
                    "{id} is not in the leader's configuration file, and any holder of a server \
                     certificate can request to join; if {} is the right address, repeat the \
                     command with it",
                    request.address
                );
                return Err(ServiceError::not_applied(ErrorKind::Invalid, text));
            }
            return Ok((request.member, request.address.clone()));
        }
        if let Some(configuration) = self.local.members() {
            let learner = configuration.learners().iter().find(|it| it.member.id == id);
            if let Some(learner) = learner {
                return Ok((learner.member, address.unwrap_or(&learner.address).clone()));
            }
            let voter = configuration.voters().iter().find(|it| it.member.id == id);
            if let Some(voter) = voter.filter(|_| address.is_some()) {
                // The replica says what is wrong with it.
                return Ok((voter.member, address.unwrap_or(&voter.address).clone()));
            }
        }
        let (here, at) = (shell_word(&self.local.address), "HOST:PORT");
        let address = address.map_or(at.to_owned(), |address| shell_word(address));
        let is_member =
            self.local.members().is_some_and(|them| them.members().any(|it| it.id == id));
        let state = match is_member {
            true => {
                "is already a member, and no new data directory of it is waiting to join; only if \
                 it has lost its data, start it with an empty directory"
            }
            false => "is not waiting to join; start it with an empty directory",
        };
        let text = format!("{id} {state}: kvctl serve --id {id} --join {here} --addr {address}");
        Err(ServiceError::not_applied(ErrorKind::NotAnnounced, text))
    }

    /// Rejects a new member that could not apply the log.
    pub(super) fn check_level_of(
        &self,
        id: NodeId,
        level: FeatureLevel,
    ) -> Result<(), ServiceError> {
        let required = self.local.store().map(|store| self.maintenance.required_level(store));
        let Some(required) = required.filter(|required| level < *required) else { return Ok(()) };
        let text = HandshakeError::Outdated { peer: id, level: required };
        Err(ServiceError::not_applied(ErrorKind::Invalid, text.to_string()))
    }
}
