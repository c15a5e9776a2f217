//! Events of the membership, and how a configuration is written for people.

use std::fmt;

use raft::node::{Configuration, Index, LearnerPlan, NodeId, Voter};

use super::description::{Names, event};
use crate::event::field::Field;
use crate::event::record::Record;

/// Event `members`: The membership changed. `starts` lists the members whose starts a leader of
/// release 0.2.0 has recorded.
pub(super) fn changed(index: Index, configuration: &Configuration) -> Record {
    let ids = |voters: &[Voter]| -> Field {
        Field::Servers(voters.iter().map(|voter| voter.member.id).collect())
    };
    let learners = configuration.learners().iter().map(|learner| learner.member.id);
    let starts = configuration.starts().iter().map(|start| start.member.id);
    event("members")
        .field("index", index)
        .field("voters", ids(configuration.voters()))
        .field("outgoing", ids(configuration.outgoing()))
        .field("learners", Field::Servers(learners.collect()))
        .field("starts", Field::Servers(starts.collect()))
        .line("members", format!("set by entry {index}: {}", roles(configuration)))
}

/// The members by role. [`Members`] is the shorter form that `kvctl log` prints.
fn roles(configuration: &Configuration) -> String {
    let names = |voters: &[Voter]| {
        let ids: Vec<NodeId> = voters.iter().map(|voter| voter.member.id).collect();
        Names(&ids).to_string()
    };
    let (voters, outgoing) = (names(configuration.voters()), names(configuration.outgoing()));
    let mut parts = vec![match configuration.is_joint() {
        true => format!("change in progress (old voters: {outgoing}; new voters: {voters})"),
        false => format!("voters {voters}"),
    }];
    parts.extend(configuration.learners().iter().map(|learner| {
        let id = learner.member.id;
        match learner.plan {
            LearnerPlan::Stay => format!("learner {id}"),
            LearnerPlan::Promote { replaces: None } => format!("learner {id} will become a voter"),
            LearnerPlan::Promote { replaces: Some(old) } => {
                format!("learner {id} will replace {old}")
            }
        }
    }));
    let starts = Vec::from_iter(configuration.starts().iter().map(|start| start.member.id));
    parts.extend((!starts.is_empty()).then(|| format!("recorded starts of {}", Names(&starts))));
    parts.join("; ")
}

/// Event `removed`: This server was removed from the cluster.
pub(super) fn removed(index: Index) -> Record {
    event("removed")
        .field("index", index)
        .line("removed", format!("this server was removed from the cluster at entry {index}"))
}

/// Event `relocated`: An address changed. The server votes again once the cluster has recorded it.
pub(super) fn relocated(from: &str, to: &str) -> Record {
    let text = match from == to {
        true => "the addresses of other servers have changed".to_owned(),
        false => format!("from {from} to {to}"),
    };
    let text =
        format!("{text}; this server counts toward a quorum again once the membership is updated");
    event("relocated").field("from", from).field("to", to).line("relocated", text)
}

/// Who votes, who voted before, who learns.
pub(in crate::server) struct Members<'a>(pub(in crate::server) &'a Configuration);

impl fmt::Display for Members<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = |voters: &[Voter]| -> Vec<NodeId> {
            voters.iter().map(|voter| voter.member.id).collect()
        };
        write!(f, "{}", Names(&names(self.0.voters())))?;
        if self.0.is_joint() {
            write!(f, ", joint with {}", Names(&names(self.0.outgoing())))?;
        }
        for learner in self.0.learners() {
            write!(f, ", {} ", learner.member.id)?;
            match learner.plan {
                LearnerPlan::Stay => write!(f, "is a learner")?,
                LearnerPlan::Promote { replaces: None } => {
                    write!(f, "is a learner and will become a voter")?
                }
                LearnerPlan::Promote { replaces: Some(old) } => {
                    write!(f, "is a learner and will replace {old}")?;
                }
            }
        }
        Ok(())
    }
}
