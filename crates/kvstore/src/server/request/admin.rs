//! What operators ask of a leader: changes of the membership, and a transfer of leadership. A
//! server that is to be added is named by its id alone; its incarnation comes from the server
//! itself, which must be running, so that operators need not type one, and cannot mistype it.

use raft::driver::Input;
use raft::node::{
    self, ChangeError, ChangeOutcome, InvalidNodeId, Member, NodeId, TransferEnded, TransferError,
    TransferOutcome,
};
use raft::replica::Token;

use super::kind::{Access, Properties};
use crate::server::state::Server;
use crate::server::text::shell_word;
use crate::wire::admin::{Change, Changed, MemberChange, Transfer, Transferred};
use crate::wire::response::{ErrorCode, ErrorReply};

impl Properties for Change {
    fn access(&self) -> Access {
        Access::Write
    }

    fn timeout_ms(&self) -> u32 {
        self.timeout_ms
    }

    fn bytes(&self) -> usize {
        Change::bytes(self)
    }
}

impl Properties for Transfer {
    fn access(&self) -> Access {
        Access::Write
    }

    fn timeout_ms(&self) -> u32 {
        self.timeout_ms
    }

    fn bytes(&self) -> usize {
        self.to.as_ref().map_or(0, String::len)
    }
}

/// The kind of a refused change. What only has to wait for something else is tried again.
pub(super) fn change_error_code(error: &ChangeError) -> ErrorCode {
    match error {
        ChangeError::Pending | ChangeError::TermNotCommitted => ErrorCode::Busy,
        _ => ErrorCode::Invalid,
    }
}

pub(super) fn transfer_input(request: &Transfer, token: Token) -> Result<Input, ErrorReply> {
    match &request.to {
        None => Ok(Input::TransferToAny(token)),
        Some(to) => Ok(Input::Transfer(token, parse_id(to)?)),
    }
}

fn parse_id(id: &str) -> Result<NodeId, ErrorReply> {
    NodeId::new(id).map_err(|error: InvalidNodeId| {
        ErrorReply::nothing_happened(ErrorCode::Invalid, error.to_string())
    })
}

impl Server {
    pub(super) fn change_input(&self, request: &Change, token: Token) -> Result<Input, ErrorReply> {
        let change = match &request.change {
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
        };
        Ok(Input::Change(token, change))
    }

    /// The server of this name that waits to be taken in, or one that learns already, and its
    /// address.
    fn joining_member(
        &self,
        id: NodeId,
        address: Option<&String>,
    ) -> Result<(Member, String), ErrorReply> {
        if let Some(request) = self.peers.join_request(id) {
            self.check_level_of(id, request.level())?;
            if let Some(other) = address.filter(|address| **address != request.address) {
                let text = format!(
                    "{id} says that it is reached at {}, not at {other}, where the others would \
                     look for it; name that address, or start {id} with --addr {other}",
                    request.address
                );
                return Err(ErrorReply::nothing_happened(ErrorCode::Invalid, text));
            }
            return Ok((request.member, request.address.clone()));
        }
        if let Some(configuration) = self.members() {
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
        let (here, at) = (shell_word(&self.settings.address), "HOST:PORT");
        let address = address.map_or(at.to_owned(), |address| shell_word(address));
        let is_member = self.members().is_some_and(|them| them.members().any(|it| it.id == id));
        let state = match is_member {
            true => {
                "is a member already, and no other directory of it waits; only if it has lost \
                     its own, start it with an empty one"
            }
            false => "is not waiting to be taken in; start it with an empty directory",
        };
        let text = format!("{id} {state}: kvctl serve --id {id} --join {here} --addr {address}");
        Err(ErrorReply::nothing_happened(ErrorCode::NotAnnounced, text))
    }

    /// A change of the membership ended.
    pub(super) fn on_changed(&mut self, key: usize, outcome: ChangeOutcome) {
        let commit = self.node().map_or(0, |node| node.commit().0);
        match outcome {
            ChangeOutcome::Finished | ChangeOutcome::Certain => {
                self.respond(key, &Changed { commit });
            }
            ChangeOutcome::Unknown => {
                let text = "this server stopped leading before the change was committed; look at \
                            the members before asking again";
                let unknown = ErrorReply::unknown(ErrorCode::NotLeader, text);
                let leader = self.leader_hint();
                self.respond(key, &ErrorReply { leader, ..unknown });
            }
        }
    }

    /// A transfer of leadership ended.
    pub(super) fn on_transferred(&mut self, key: usize, ended: TransferEnded) {
        let TransferEnded { to, outcome, timeout_now_sent } = ended;
        let me = self.me.id;
        let text = match outcome {
            TransferOutcome::HandedOver => {
                return self.respond(key, &Transferred { to: to.to_string() });
            }
            TransferOutcome::TimedOut => {
                format!("{to} did not take over within an election timeout; {me} leads on")
            }
            TransferOutcome::LeadershipLost => {
                format!("{me} stopped leading before it heard that {to} took over")
            }
        };
        let leader = self.leader_hint();
        let refusal = if timeout_now_sent {
            let text = format!("{text}, but {to} was told to and still may");
            ErrorReply::unknown(ErrorCode::Timeout, text)
        } else {
            ErrorReply::nothing_happened(ErrorCode::Timeout, text)
        };
        self.respond(key, &ErrorReply { leader, ..refusal });
    }

    /// A transfer of leadership was not begun.
    pub(super) fn on_transfer_refused(&mut self, key: usize, error: TransferError) {
        let code = match error {
            TransferError::NotLeader { .. } => return self.dispatch(key),
            TransferError::Pending { .. } => ErrorCode::Busy,
            _ => ErrorCode::Invalid,
        };
        self.respond(key, &ErrorReply::nothing_happened(code, error.to_string()));
    }
}
