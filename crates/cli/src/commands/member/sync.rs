//! `member sync`: makes the members equal to the servers of the configuration file.
//!
//! Servers are added before others are removed, so the cluster never has fewer working voters than
//! at the start or at the end. Each step is an ordinary change, so the command can be repeated
//! after an interruption.

use std::fmt;
use std::io::{self, Write};

use kvstore::config::{Config, ServerConfig};
use kvstore::server::ServeError;
use kvstore::wire::admin::MemberChange;
use kvstore::wire::response::{Feed, Member, MemberKind, StatusReport};
use serde_json::{Value, json};

use super::{change, find, wait_for_promotion};
use crate::args::SyncArgs;
use crate::context::{self, CommandContext};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Answer;

/// A member that has been silent for longer does not count toward the remaining quorum.
const SILENCE_MAX_MS: u64 = 2000;

/// One change of the plan.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Step {
    kind: StepKind,
    id: String,
    address: String,
}

/// The steps run in the order of these variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum StepKind {
    /// The server was already added, and is catching up.
    Await,
    Replace,
    Add,
    Remove,
}

impl StepKind {
    fn name(self) -> &'static str {
        match self {
            StepKind::Await => "await",
            StepKind::Replace => "replace",
            StepKind::Add => "add",
            StepKind::Remove => "remove",
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} at {}", self.kind.name(), self.id, self.address)
    }
}

/// The steps, and whether they were carried out.
struct Outcome {
    steps: Vec<Step>,
    is_applied: bool,
}

impl Answer for Outcome {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        match self.is_applied || self.steps.is_empty() {
            true => writeln!(out, "the members match the configuration file"),
            false => self.steps.iter().try_for_each(|step| writeln!(out, "{step}")),
        }
    }

    fn json(&self) -> Value {
        let step =
            |it: &Step| json!({ "action": it.kind.name(), "id": it.id, "address": it.address });
        json!({ "applied": self.is_applied, "steps": Vec::from_iter(self.steps.iter().map(step)) })
    }
}

pub(super) async fn run(context: &CommandContext, args: SyncArgs) -> Result<(), Failure> {
    let Some(file) = context.any_file() else {
        return Err(Failure::usage(
            "member sync needs a configuration file that lists the servers",
        )
        .hint("name it with --config FILE"));
    };
    let config = Config::load(file).map_err(ServeError::from)?;
    // Servers that have just started need a moment to request to join.
    let steps = retry(context, async || current_plan(context, &config).await).await?;
    if args.dry_run {
        return context.answer(&Outcome { steps, is_applied: false });
    }
    steps.iter().for_each(|step| context.note(&format!("plan: {step}")));
    confirm_removals(context, &steps).await?;
    for step in &steps {
        take(context, step).await?;
    }
    context.confirm(&Outcome { steps, is_applied: true })
}

/// Repeats `attempt` until it succeeds. After the timeout, returns the result of a last attempt.
async fn retry<T>(
    context: &CommandContext,
    attempt: impl AsyncFn() -> Result<T, Failure>,
) -> Result<T, Failure> {
    match context.until(async || attempt().await.ok()).await {
        Some(value) => Ok(value),
        None => attempt().await,
    }
}

async fn current_plan(context: &CommandContext, config: &Config) -> Result<Vec<Step>, Failure> {
    let leader = leader_report(context).await?;
    if leader.cluster != config.cluster {
        let (wanted, found) = (&config.cluster, &leader.cluster);
        let text =
            format!("the file describes cluster {wanted:?}, but the servers belong to {found:?}");
        return Err(Failure::usage(text).hint("name the file of that cluster with --config FILE"));
    }
    plan(&leader, &config.servers).map_err(|it| it.detail("nothing was changed"))
}

async fn leader_report(context: &CommandContext) -> Result<StatusReport, Failure> {
    let source = find(context).await?;
    match source.is_leader {
        true => Ok(*source.report),
        false if source.report.members.is_empty() => {
            Err(Failure::new(Exit::NoLeader, "none of these servers is a member yet")
                .hint("name a current member with --endpoints"))
        }
        false => Err(Failure::new(Exit::NoLeader, "the cluster has no leader")
            .hint("find out why: kvctl status")),
    }
}

fn plan(leader: &StatusReport, servers: &[ServerConfig]) -> Result<Vec<Step>, Failure> {
    let mut steps = Vec::new();
    for ServerConfig { id, address, .. } in servers {
        let named = || leader.members.iter().filter(|it| it.id == *id);
        let there = |is_it: fn(&MemberKind) -> bool| {
            named().any(|it| it.address == *address && is_it(&it.kind))
        };
        let kind = if there(|kind| *kind == MemberKind::Joining) {
            let is_listed = named().any(|it| it.kind != MemberKind::Joining);
            if is_listed { StepKind::Replace } else { StepKind::Add }
        } else if there(|kind| matches!(kind, MemberKind::Promoting { .. })) {
            StepKind::Await
        } else if there(|kind| matches!(kind, MemberKind::Voter | MemberKind::Learner)) {
            continue;
        } else if let Some(other) = leader.members.iter().find(|it| {
            it.address == *address
                && it.id != *id
                && servers.iter().any(|server| server.id == it.id)
        }) {
            let text = format!("the cluster lists {} at {address}, and not {id}", other.id);
            return Err(Failure::new(Exit::Refused, text).hint(
                "if volumes were exchanged, exchange them back; otherwise correct the file",
            ));
        } else {
            let text =
                format!("{id} is not a member at {address}, and is not waiting there to join");
            return Err(Failure::new(Exit::Refused, text).hint(format!(
                "start it with an empty data directory and this file: kvctl serve --id {id}"
            )));
        };
        steps.push(Step { kind, id: id.clone(), address: address.clone() });
    }
    let is_surplus = |it: &&Member| {
        it.kind != MemberKind::Joining && servers.iter().all(|server| server.id != it.id)
    };
    let mut surplus = Vec::from_iter(leader.members.iter().filter(is_surplus));
    surplus.dedup_by_key(|it| &it.id);
    // Silent members go first, because removing them costs nothing. The leader goes last.
    surplus.sort_by_key(|it| (responds(it), it.id == leader.node));
    let remove = |it: &Member| Step {
        kind: StepKind::Remove,
        id: it.id.clone(),
        address: it.address.clone(),
    };
    steps.extend(surplus.into_iter().map(remove));
    steps.sort_by_key(|step| step.kind);
    Ok(steps)
}

fn responds(member: &Member) -> bool {
    match member.feed {
        Some(Feed::Heartbeats) => false,
        // The leader reports this state even for a member that is down.
        Some(Feed::Snapshot) => member.heard_ms_ago.is_some_and(|ago| ago < SILENCE_MAX_MS),
        _ => true,
    }
}

async fn confirm_removals(context: &CommandContext, steps: &[Step]) -> Result<(), Failure> {
    let removals = steps.iter().filter(|step| step.kind == StepKind::Remove);
    let ids = Vec::from_iter(removals.map(|step| &*step.id)).join(", ");
    if ids.is_empty() || context.assumes_yes() {
        return Ok(());
    }
    if !context::can_ask() {
        return Err(Failure::usage(format!("the configuration file does not list {ids}"))
            .detail("nothing was changed")
            .hint("add --yes to remove these members"));
    }
    context::ask(&format!("Remove {ids} from the cluster?"), "nothing was changed").await
}

async fn take(context: &CommandContext, step: &Step) -> Result<(), Failure> {
    let (id, address) = (step.id.clone(), Some(step.address.clone()));
    match step.kind {
        StepKind::Await => {}
        StepKind::Add => change(context, MemberChange::AddVoter { id, address }).await?,
        StepKind::Replace => {
            change(context, MemberChange::Replace { old: id.clone(), new: id, address }).await?;
        }
        StepKind::Remove => {
            let leader = retry(context, async || leader_report(context).await).await?;
            // The promotion of an earlier step may have removed it.
            if leader.members.iter().any(|it| it.id == id && it.kind != MemberKind::Joining) {
                check_quorum_without(&leader, &id)?;
                change(context, MemberChange::Remove { id }).await?;
            }
            context.note(&format!("{} was removed; you can stop it now", step.id));
            return Ok(());
        }
    }
    // A learner that replaces a standby learner stays one.
    let is_standby = |it: &Member| it.id == step.id && it.kind == MemberKind::Learner;
    if !leader_report(context).await.is_ok_and(|it| it.members.iter().any(is_standby)) {
        wait_for_promotion(context, &step.id).await?;
        context.note(&format!("{} is now a voter", step.id));
    }
    Ok(())
}

/// Fails unless a majority of the other voters responds.
fn check_quorum_without(leader: &StatusReport, id: &str) -> Result<(), Failure> {
    let others = leader.members.iter().filter(|it| it.kind == MemberKind::Voter && it.id != id);
    let (up, down): (Vec<&Member>, Vec<&Member>) = others.partition(|it| responds(it));
    if up.len() > down.len() {
        return Ok(());
    }
    let (up, all) = (up.len(), up.len() + down.len());
    let text = format!("removing {id} would leave no quorum: {up} of {all} other voters respond");
    Err(Failure::new(Exit::Refused, text)
        .hint("start the voters that are down, and repeat: kvctl member sync"))
}
