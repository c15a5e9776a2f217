//! Waits until the servers report a state: a leader, a finished start, or equal logs.

use std::time::Duration;

use futures_util::future::join_all;
use kvstore::wire::response::{ServerRole, StatusReport};
use tokio::time::{Instant, sleep};

use super::DemoCluster;
use crate::demo::layout::ServerLayout;
use crate::demo::network::State;
use crate::demo::process::SLOWDOWN;
use crate::exit::Exit;
use crate::failure::Failure;

/// How long an election, a start or a stop may take on a busy machine, at normal speed.
pub(super) const WAIT_TIMEOUT: Duration = Duration::from_secs(20);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);

const NO_LOGIN: &str = "auth has been enabled, and the demo has no login to read the status";

impl DemoCluster {
    /// Waits until the running servers have the leader's log, and says which of them do.
    pub(super) async fn wait_for_catch_up(&self) -> Result<String, Failure> {
        let faults = self.faults();
        let absent = self.layout.ids().filter(|id| faults.state(id) != State::Running);
        let absent = absent.collect::<Vec<_>>().join(" ");
        if !self.layout.ids().any(|id| self.has_majority(&faults, id)) {
            return Ok(format!("there is no majority without {absent}"));
        }
        if self.is_locked_out().await {
            return Ok(format!("not waiting for the servers: {NO_LOGIN}"));
        }
        // Under a stream of writes, the followers are never at the leader's latest entry.
        let (mut term, mut last) = (0, 0);
        let caught_up = self.wait_for(async || {
            let reports = self.reports().await?;
            let leader = latest_leader(&reports)?;
            if term != leader.term {
                (term, last) = (leader.term, leader.last);
            }
            let is_member = |it: &&StatusReport| leader.members.iter().any(|of| of.id == it.node);
            let mut members = reports.iter().filter(is_member);
            members.all(|it| it.term == term && it.applied >= last).then(|| leader.node.clone())
        });
        let leader = caught_up.await.ok_or_else(|| timed_out("the servers have not caught up"))?;
        let except = if absent.is_empty() { absent } else { format!(" except {absent}") };
        Ok(format!("all servers{except} have caught up with the leader {leader}"))
    }

    /// Waits for a leader that reaches a majority. One without a majority is about to be replaced,
    /// unless no server has one.
    pub(super) async fn leader(&self) -> Result<String, Failure> {
        if self.is_locked_out().await {
            return Err(Failure::new(Exit::Refused, format!("the leader is unknown: {NO_LOGIN}"))
                .hint("name a server by its ID, such as s1"));
        }
        let faults = self.faults();
        let has_no_quorum = !self.layout.ids().any(|id| self.has_majority(&faults, id));
        let found = self.wait_for(async || {
            let (reports, faults) = (self.reports().await.unwrap_or_default(), self.faults());
            let leader = latest_leader(&reports).map(|leader| leader.node.clone());
            let leader = leader.filter(|id| has_no_quorum || self.has_majority(&faults, id));
            (leader.is_some() || has_no_quorum).then_some(leader)
        });
        found.await.flatten().ok_or_else(|| {
            let failure = Failure::new(Exit::NoLeader, "the cluster has no leader");
            match faults.stopped_clocks.is_empty() || has_no_quorum {
                true => failure.hint("check the servers: .status"),
                false => failure.hint("an election needs running clocks: .clock start"),
            }
        })
    }

    /// Transfers leadership, and waits until the new leader has committed its own entry. Another
    /// election may intervene, so the transfer is retried.
    pub(super) async fn make_leader(&self, id: &str) -> Result<(), Failure> {
        if !self.has_majority(&self.faults(), id) {
            return Err(Failure::new(Exit::Refused, format!("{id} cannot reach a majority"))
                .hint("end the partition with .heal, or start the other servers"));
        }
        self.leader().await?;
        let (mut last, mut refusal) = (None, None);
        let leads = self.wait_for(async || {
            let reports = self.reports().await?;
            let leader = latest_leader(&reports)?;
            if leader.node == id {
                return (leader.commit >= *last.get_or_insert(leader.last)).then_some(());
            }
            let endpoint = self.layout.find(&leader.node).ok()?.endpoint();
            let cluster = self.context.pinned_to(endpoint).ok()?.client().cluster();
            refusal = cluster.transfer_leadership(Some(id)).await.err();
            None
        });
        leads.await.ok_or_else(|| {
            refusal.map_or_else(|| timed_out(&format!("{id} has not become leader")), Failure::from)
        })
    }

    pub(super) async fn wait_for_recovery(&self, server: &ServerLayout) -> Result<(), Failure> {
        let has_ended = || self.faults().state(&server.id) != State::Running;
        let responds = self.wait_for(async || {
            let status = self.context.client().cluster().status_of(&server.endpoint()).await;
            let responds = status.err().is_none_or(|condition| condition.is_access_failure());
            (responds || has_ended()).then_some(responds)
        });
        responds.await.filter(|responds| *responds).map(drop).ok_or_else(|| {
            let text = format!("{} was started but does not respond", server.id);
            Failure::new(Exit::Unreachable, text).hint("check the servers: .status")
        })
    }

    /// Polls until there is a result, or until the timeout.
    pub(super) async fn wait_for<T>(&self, mut poll: impl AsyncFnMut() -> Option<T>) -> Option<T> {
        let slowdown = if self.faults().is_slow { SLOWDOWN } else { 1 };
        let deadline = Instant::now() + WAIT_TIMEOUT * slowdown;
        loop {
            let found = poll().await;
            if found.is_some() || Instant::now() >= deadline {
                return found;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn is_locked_out(&self) -> bool {
        self.timeline.has_seen_auth() && self.reports().await.is_none()
    }

    /// The status of every running server, or `None` if one of them does not give it.
    async fn reports(&self) -> Option<Vec<StatusReport>> {
        let faults = self.faults();
        let servers = self.layout.servers.iter();
        let running = servers.filter(|server| faults.state(&server.id) == State::Running);
        let status = async |it: &ServerLayout| self.context.status_of(&it.endpoint()).await.ok();
        join_all(running.map(status)).await.into_iter().collect()
    }
}

fn latest_leader(reports: &[StatusReport]) -> Option<&StatusReport> {
    let term = reports.iter().map(|report| report.term).max()?;
    reports.iter().find(|report| report.role == ServerRole::Leader && report.term == term)
}

fn timed_out(text: &str) -> Failure {
    Failure::new(Exit::TimedOut, text).hint("check the servers: .status")
}
