//! The cluster as its members see it: every server is asked about itself, and together they tell
//! who leads.

use std::collections::BTreeSet;

use super::cause::Cause;
use super::endpoint::Endpoint;
use super::error::{ClientError, ServerCondition, ServerReport};
use crate::store::Revision;
use crate::wire::response::{Member, MemberKind, ServerRole, StatusReport};

/// The status of every known server, requested at about the same time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterStatus {
    /// The servers, sorted by ID. Servers with an unknown ID come first.
    pub servers: Vec<ServerStatus>,
}

/// The status of one server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerStatus {
    /// The server.
    pub endpoint: Endpoint,
    /// Its status, or the reason why none was received.
    pub report: Result<Box<StatusReport>, ServerCondition>,
}

/// Whether a member's vote counts at the moment.
fn votes(member: &Member) -> bool {
    matches!(member.kind, MemberKind::Voter | MemberKind::Outgoing)
}

/// How a server was found, for an error to tell.
fn report_of(server: &ServerStatus) -> ServerReport {
    let condition = match &server.report {
        Ok(report) => ServerCondition::Ok { role: report.role, term: report.term },
        Err(condition) => condition.clone(),
    };
    ServerReport { endpoint: server.endpoint.clone(), condition }
}

impl ClusterStatus {
    /// Returns the error to report when no server responded.
    pub fn without_answer(&self) -> ClientError {
        let report = |server: &ServerStatus| {
            let condition = server.report.as_ref().err()?.clone();
            Some(ServerReport { endpoint: server.endpoint.clone(), condition })
        };
        ClientError::without_server(self.servers.iter().filter_map(report).collect())
    }

    /// The members that vote, as the server lists them that knows most to be committed, and how
    /// many of them must work together. All servers, if none that answered lists any: the cluster
    /// does not exist yet.
    pub(super) fn voters(&self) -> (Vec<ServerReport>, u32) {
        let needed = |of: usize| u32::try_from(of / 2 + 1).unwrap_or(u32::MAX);
        let lists = |report: &&StatusReport| report.members.iter().any(votes);
        let Some(report) = self.reports().filter(lists).max_by_key(|it| (it.commit, it.last))
        else {
            return (self.servers.iter().map(report_of).collect(), needed(self.servers.len()));
        };
        let voters: Vec<ServerReport> = report
            .members
            .iter()
            .filter(|member| votes(member))
            .map(|member| {
                let is_it = |server: &&ServerStatus| {
                    let by_id = server.endpoint.id.as_ref().map(|id| *id == member.id);
                    by_id.unwrap_or(server.endpoint.address == member.address)
                };
                self.servers.iter().find(is_it).map(report_of).unwrap_or_else(|| {
                    let (id, address) = (Some(member.id.clone()), member.address.clone());
                    let condition = ServerCondition::Failed(Cause::other("was not contacted"));
                    ServerReport { endpoint: Endpoint { id, address }, condition }
                })
            })
            .collect();
        let stay = report.members.iter().filter(|member| member.kind == MemberKind::Voter);
        (voters, needed(stay.count()))
    }

    /// Returns the voters' warnings that explain why there is no leader. The list is empty if fewer
    /// than a quorum responded, since that is the reason.
    pub fn why_no_leader(&self) -> Vec<String> {
        let (voters, needed) = self.voters();
        let answers = |voter: &&ServerReport| matches!(voter.condition, ServerCondition::Ok { .. });
        let ids: Vec<&String> =
            voters.iter().filter(answers).filter_map(|voter| voter.endpoint.id.as_ref()).collect();
        if self.leader().is_some() || ids.len() < needed as usize {
            return Vec::new();
        }
        let voters = self.reports().filter(|report| ids.contains(&&report.node));
        let reasons = voters.flat_map(|report| {
            report.warnings.iter().map(|text| format!("{}: {text}", report.node))
        });
        reasons.collect()
    }

    /// Returns each server once. An address without a known ID that has not responded is left out
    /// if a member has not responded either, because it is probably another address of that member.
    pub fn distinct_servers(&self) -> Vec<&ServerStatus> {
        let is_missing = |it: &ServerStatus| it.endpoint.id.is_some() && it.report.is_err();
        let hides_unknown = self.servers.iter().any(is_missing);
        let mut ids = BTreeSet::new();
        let distinct = self.servers.iter().filter(|server| match &server.endpoint.id {
            Some(id) => ids.insert((id, server.report.as_ref().ok().map(|it| it.incarnation))),
            None => !hides_unknown,
        });
        distinct.collect()
    }

    /// Returns the reports of the servers that responded.
    pub fn reports(&self) -> impl Iterator<Item = &StatusReport> {
        self.servers.iter().filter_map(|server| server.report.as_deref().ok())
    }

    /// Returns the report of the leader with the highest term. Returns `None` if any server is in a
    /// later term that has no leader yet.
    pub fn leader(&self) -> Option<&StatusReport> {
        let leaders = self.reports().filter(|report| report.role == ServerRole::Leader);
        let latest = leaders.max_by_key(|report| report.term)?;
        (latest.term == self.term()).then_some(latest)
    }

    /// The id of the leader, if there is one.
    pub fn leader_id(&self) -> Option<&str> {
        self.leader().map(|report| report.node.as_str())
    }

    /// Returns a server with this role. Only the leader of the latest term counts as a leader.
    pub fn find(&self, role: ServerRole) -> Option<&Endpoint> {
        let node = match role {
            ServerRole::Leader => self.leader_id()?,
            other => self.reports().find(|report| report.role == other)?.node.as_str(),
        };
        let is_it =
            |server: &&ServerStatus| server.report.as_ref().is_ok_and(|report| report.node == node);
        self.servers.iter().find(is_it).map(|server| &server.endpoint)
    }

    /// Returns the highest term of any server, or 0 if none responded.
    pub fn term(&self) -> u64 {
        self.reports().map(|report| report.term).max().unwrap_or(0)
    }

    /// Returns the highest revision of any server, or 0 if none responded.
    pub fn revision(&self) -> Revision {
        self.reports().map(|report| report.revision).max().unwrap_or(Revision(0))
    }

    /// Returns the cluster name, if any server responded.
    pub fn cluster(&self) -> Option<&str> {
        self.reports().next().map(|report| report.cluster.as_str())
    }
}
