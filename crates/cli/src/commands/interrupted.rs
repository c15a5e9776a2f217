//! What is known of a command that is left before its end. Its requests may have reached a server,
//! so nothing is said of them that is not known.

use std::collections::BTreeSet;

use kvstore::RequestId;

use crate::args::{Command, LeaderCommand, MemberCommand};
use crate::context::CommandContext;
use crate::exit::Exit;
use crate::failure::Failure;

/// A command that is about to be carried out.
pub(super) struct Undertaking {
    /// The name under which it repeats an earlier write.
    repeats: Option<RequestId>,
    /// The writes whose outcome was unknown before it.
    earlier: BTreeSet<RequestId>,
    changes: Changes,
}

/// What a command may change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Changes {
    /// Nothing but keys.
    Keys,
    /// Who is a member, or who leads.
    Cluster,
    /// Users, roles or quotas.
    Auth,
}

impl Undertaking {
    pub(super) fn new(context: &CommandContext, command: &Command) -> Undertaking {
        let repeats = command.request_arg().copied().flatten();
        let changes = match command {
            Command::Member(args) if !matches!(args.command, MemberCommand::List) => {
                Changes::Cluster
            }
            Command::Leader(args) if !matches!(args.command, LeaderCommand::Show) => {
                Changes::Cluster
            }
            Command::User(_) | Command::Role(_) | Command::Auth(_) | Command::Quota(_) => {
                Changes::Auth
            }
            _ => Changes::Keys,
        };
        let earlier = context.client().unknown_writes().into_iter().collect();
        Undertaking { repeats, earlier, changes }
    }

    /// The failure of a command that was given up.
    pub(super) fn given_up(&self, context: &CommandContext) -> Failure {
        if self.changes == Changes::Cluster {
            return Failure::interrupted()
                .detail("the change may or may not have been applied")
                .hint("check the members: kvctl member list");
        }
        if self.changes == Changes::Auth {
            return Failure::interrupted().detail("a change that was sent may have been applied");
        }
        let unknown = context.client().unknown_writes().into_iter();
        let mut new = unknown.filter(|request| !self.earlier.contains(request));
        let Some(request) = self.repeats.or_else(|| new.next()) else {
            return Failure::interrupted();
        };
        let under_way = Failure::new(
            Exit::Interrupted,
            "interrupted: a write was in flight and its outcome is unknown",
        );
        match new.count() {
            0 => under_way.request(request.to_string()),
            others => Failure::new(
                Exit::Interrupted,
                format!(
                    "interrupted: {} writes were in flight and their outcome is unknown",
                    others + 1
                ),
            ),
        }
    }
}
