//! `health`: one line and an exit code that tell a script whether it may restart the next server.
//!
//! A check has three steps. It finds the server that claims to lead, has that server confirm its
//! leadership with a quorum, and then waits briefly for every member to reach the leader's commit
//! index of that moment. The index is fixed, so members reach it even while writes continue.

mod problems;

use std::io::{self, Write};
use std::time::{Duration, Instant};

use kvstore::Client;
use kvstore::client::{ClientError, ClusterStatus, ServerReport};
use kvstore::wire::response::{MemberKind, ServerRole, StatusReport};
use serde_json::{Value, json};

use super::details::ServerDetails;
use super::each_server::ask_each;
use crate::args::HealthArgs;
use crate::context::CommandContext;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Answer;
use crate::requests::check_access;
use problems::{Goal, Problem, ProblemKind};

/// How long members have to reach the goal, in addition to two heartbeat intervals. An idle
/// follower learns the commit index only from the next heartbeat.
const CATCH_UP_TIME: Duration = Duration::from_secs(1);
/// The pause between two looks at the members within a check.
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// The pause between two checks of `--wait`.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// The most problems that the line of text names.
const PROBLEMS_SHOWN_MAX: usize = 3;

/// The result of a check.
struct Health {
    /// The report of the leader, if a quorum has confirmed it.
    leader: Option<StatusReport>,
    problems: Vec<Problem>,
    /// They do not change the exit code.
    warnings: Vec<Problem>,
}

/// `kvctl health`.
pub(super) async fn run(context: &CommandContext, args: HealthArgs) -> Result<(), Failure> {
    let (started, limit) = (Instant::now(), args.wait.unwrap_or_default());
    loop {
        let mut health = check(context.client()).await?;
        if args.strict {
            health.problems.append(&mut health.warnings);
        }
        let remaining = limit.saturating_sub(started.elapsed());
        match health.exit() {
            Exit::Ok => return context.confirm(&health),
            exit if remaining.is_zero() => {
                // A closed pipe normally ends a command with code 0, which would mean healthy.
                let _ = context.confirm(&health);
                return Err(Failure::silent(exit));
            }
            _ => tokio::time::sleep(remaining.min(RETRY_INTERVAL)).await,
        }
    }
}

async fn check(client: &Client) -> Result<Health, Failure> {
    let mut status = client.cluster().status().await;
    let leaders = status.servers.iter().filter_map(|it| Some((it, it.report.as_deref().ok()?)));
    let leaders = leaders.filter(|(_, report)| report.role == ServerRole::Leader);
    let Some((server, claim)) = leaders.max_by_key(|(_, report)| report.term) else {
        check_access(&status)?;
        let servers = ServerDetails::request(client, &status).await;
        return Ok(Health::new(None, problems::without_leader(&status), &servers));
    };
    let (claim, started) = (claim.clone(), Instant::now());
    if let Err(condition) = client.cluster().confirm_leader(&server.endpoint).await {
        if condition.is_access_failure() {
            let report = ServerReport { endpoint: server.endpoint.clone(), condition };
            return Err(ClientError::without_server(vec![report]).into());
        }
        // A quarantined leader refuses the read, although it has a quorum.
        let servers = ServerDetails::request(client, &status).await;
        let problems = Vec::from_iter(servers.iter().filter_map(problems::mismatch));
        return Ok(match problems.iter().any(|it| it.server.as_ref() == Some(&claim.node)) {
            true => Health::new(None, problems, &servers),
            false => Health::unconfirmed(&claim, &condition.to_string(), &servers),
        });
    }
    let heartbeat = Duration::from_millis(claim.timing.heartbeat_ms.into());
    let (deadline, mut commit) = (Instant::now() + CATCH_UP_TIME + 2 * heartbeat, None);
    loop {
        let (elapsed, is_last) = (started.elapsed(), Instant::now() >= deadline);
        refresh(client, &mut status).await;
        let is_same = |it: &&StatusReport| {
            (&it.node, it.term, it.role) == (&claim.node, claim.term, ServerRole::Leader)
        };
        let servers = ServerDetails::request(client, &status).await;
        let Some(leader) = status.reports().find(is_same) else {
            let why = "it stepped down or stopped during the check";
            return Ok(Health::unconfirmed(&claim, why, &servers));
        };
        let goal = Goal { commit: *commit.get_or_insert(leader.commit), heard_within: elapsed };
        let problems = problems::with_leader(leader, &servers, goal);
        if is_last || !problems.iter().any(|problem| problem.kind.may_pass()) {
            return Ok(Health::new(Some(leader.clone()), problems, &servers));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Replaces the reports of the servers that have responded so far.
async fn refresh(client: &Client, status: &mut ClusterStatus) {
    let request = |client: Client, it| async move { client.cluster().status_of(&it).await };
    let reports = ask_each(client, status, request).await;
    for (server, report) in status.servers.iter_mut().zip(reports) {
        if let Some(report) = report {
            server.report = report.map(Box::new);
        }
    }
}

impl Health {
    fn new(
        leader: Option<StatusReport>,
        problems: Vec<Problem>,
        servers: &[ServerDetails],
    ) -> Health {
        Health { leader, problems, warnings: problems::warnings(servers) }
    }

    fn unconfirmed(claim: &StatusReport, why: &str, servers: &[ServerDetails]) -> Health {
        let text = format!("is not confirmed as the leader by a quorum ({why})");
        let problems = vec![Problem::of(&claim.node, ProblemKind::NoLeader, &text)];
        Health::new(None, problems, servers)
    }

    fn exit(&self) -> Exit {
        match (&self.leader, self.problems.is_empty()) {
            (None, _) => Exit::Unavailable,
            (Some(_), false) => Exit::Degraded,
            (Some(_), true) => Exit::Ok,
        }
    }

    fn name(&self) -> &'static str {
        if self.exit() == Exit::Ok { "healthy" } else { self.exit().name() }
    }

    /// The number of members that the leader lists with one of these kinds.
    fn count(&self, is_counted: impl Fn(&MemberKind) -> bool) -> Option<usize> {
        Some(self.leader.as_ref()?.members.iter().filter(|it| is_counted(&it.kind)).count())
    }

    fn members(&self) -> Option<usize> {
        self.count(|kind| *kind != MemberKind::Joining)
    }

    fn voters(&self) -> Option<usize> {
        self.count(|kind| *kind == MemberKind::Voter)
    }

    fn summary(&self) -> String {
        if let Some(leader) = self.leader.as_ref().filter(|_| self.problems.is_empty()) {
            let members = self.members().unwrap_or_default();
            let plural = if members == 1 { "" } else { "s" };
            let caution = match self.voters() {
                Some(3..) => "",
                _ => "; restarting a voter interrupts service",
            };
            let (id, term) = (&leader.node, leader.term);
            return format!("{members} member{plural}, leader {id}, term {term}{caution}");
        }
        one_line(&self.problems)
    }
}

fn one_line(problems: &[Problem]) -> String {
    let shown = problems.iter().take(PROBLEMS_SHOWN_MAX);
    let mut parts: Vec<String> = shown.map(|problem| problem.message.clone()).collect();
    let more = problems.len() - parts.len();
    parts.extend((more > 0).then(|| format!("and {more} more")));
    // The text of a server's error may have several lines.
    parts.join("; ").replace(char::is_control, " ")
}

impl Answer for Health {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        write!(out, "{}: {}", self.name(), self.summary())?;
        if !self.warnings.is_empty() {
            write!(out, "; warning: {}", one_line(&self.warnings))?;
        }
        writeln!(out)
    }

    fn json(&self) -> Value {
        let problem = |Problem { server, kind, message }: &Problem| {
            let kind = kind.name();
            json!({ "server": server, "kind": kind, "message": message })
        };
        json!({
            "health": self.name(),
            "leader": self.leader.as_ref().map(|leader| &leader.node),
            "term": self.leader.as_ref().map(|leader| leader.term),
            "members": self.members(),
            "voters": self.voters(),
            "problems": self.problems.iter().map(problem).collect::<Vec<_>>(),
            "warnings": self.warnings.iter().map(problem).collect::<Vec<_>>(),
        })
    }
}
