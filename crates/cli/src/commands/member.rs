//! `member`: who belongs to the cluster, and changing that. A change that a new server is to vote
//! by is followed until it does.

mod already;
mod sync;

use std::io::{self, Write};
use std::time::Instant;

use kvstore::wire::admin::MemberChange;
use kvstore::wire::details::ReservedMember;
use kvstore::wire::response::{Feed, Member, MemberKind, SnapshotProgress, StatusReport};
use kvstore::{Endpoint, ErrorKind};
use serde_json::{Value, json};

use crate::args::{AddArgs, MemberArgs, MemberCommand, RemoveArgs, ReplaceArgs};
use crate::context::{self, CommandContext};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{self, Answer, Table};
use crate::requests::check_access;

/// The members as one server knows them.
struct Members {
    /// Who says so; the leader, if there is one.
    report: Box<StatusReport>,
    reserved: Vec<ReservedMember>,
}

/// The server whose member list is the most recent.
struct Source {
    endpoint: Endpoint,
    report: Box<StatusReport>,
    is_leader: bool,
}

impl Answer for Members {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        self.table(out)
    }

    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut table =
            Table::new(&["id", "role", "address", "matched", "behind", "last contact", "state"])
                .first_to_go(&["matched", "last contact", "behind"]);
        let leader = self.leader();
        for member in &self.report.members {
            let leads = leader == Some(member.id.as_str()) && member.kind == MemberKind::Voter;
            let matched = member.matched.map_or("-".to_owned(), |index| index.to_string());
            let behind = member
                .matched
                .map_or("-".to_owned(), |index| self.report.last.saturating_sub(index).to_string());
            let last_contact = match member.heard_ms_ago {
                _ if member.id == self.report.node => "itself".to_owned(),
                None => "never".to_owned(),
                Some(ago) => format!("{ago} ms ago"),
            };
            table.row(vec![
                member.id.clone(),
                if leads { "LEADER".to_owned() } else { member.kind.to_string() },
                member.address.clone(),
                matched,
                behind,
                last_contact,
                replication_state(member),
            ]);
        }
        for member in &self.reserved {
            let (id, address) = (format!("{:x}", member.number), member.address.as_str());
            let state = format!("unstarted {}", reserved_kind(member));
            table.row(
                [&id, "reserved", address, "-", "-", "never", &state].map(String::from).into(),
            );
        }
        writeln!(out, "{table}")?;
        match self.unsettled() {
            Some(text) => writeln!(out, "{}", output::fitted(&text)),
            None => Ok(()),
        }
    }

    fn json(&self) -> Value {
        json!({
            "cluster": self.report.cluster,
            "leader": self.leader(),
            "last": self.report.last,
            "commit": self.report.commit,
            "joint": self.report.joint,
            "members_committed": self.report.members_committed,
            "commit_waits_for": self.commit_waits_for(),
            "members": self.json_lines(),
        })
    }

    fn json_lines(&self) -> Vec<Value> {
        let reserved = self.reserved.iter().map(reserved_json);
        self.report.members.iter().map(member_json).chain(reserved).collect()
    }
}

impl Members {
    /// Adds the reservations, which a status report does not have.
    async fn request(context: &CommandContext, source: Source) -> Members {
        let Source { endpoint, report, .. } = source;
        let details = context.client().cluster().details_of(&endpoint).await;
        let reserved = details.map(|it| it.reserved_members).unwrap_or_else(|why| {
            context.note(&format!(
                "reserved members may be missing, because {} did not report them ({why}); retry: \
                 kvctl member list",
                report.node
            ));
            Vec::new()
        });
        Members { report, reserved }
    }

    /// The voters without whose acknowledgements the leader's next entry is not committed: all
    /// that have not given one. No member is waited for where everything is committed.
    fn commit_waits_for(&self) -> Vec<&str> {
        let next = self.report.commit + 1;
        let votes = |it: &&Member| matches!(it.kind, MemberKind::Voter | MemberKind::Outgoing);
        let lacks = |it: &&Member| it.matched.is_some_and(|matched| matched < next);
        let waits = self.report.last >= next;
        let lacking = self.report.members.iter().filter(votes).filter(lacks).filter(|_| waits);
        lacking.map(|member| member.id.as_str()).collect()
    }

    /// What is under way and concerns all members.
    fn unsettled(&self) -> Option<String> {
        let mut parts = Vec::new();
        if self.report.joint {
            parts.push(
                "membership change in progress: it requires a majority of both the old and the new \
                 voters"
                    .to_owned(),
            );
        } else if !self.report.members_committed {
            parts.push("this membership is not committed yet".to_owned());
        }
        let lacking = self.commit_waits_for();
        if !lacking.is_empty() {
            let (next, lacking) = (self.report.commit + 1, lacking.join(" "));
            parts.push(format!(
                "entry {next} needs more acknowledgements to commit; waiting for: {lacking}"
            ));
        }
        (!parts.is_empty()).then(|| parts.join("; "))
    }

    fn leader(&self) -> Option<&str> {
        self.report.leader.as_ref().map(|leader| leader.id.as_str())
    }
}

/// What the leader sends to a member.
fn replication_state(member: &Member) -> String {
    match (member.sending, member.feed) {
        (Some(progress), _) => progress.to_string(),
        (None, Some(feed)) => feed_name(feed).to_owned(),
        (None, None) => "-".to_owned(),
    }
}

/// The end of the progress message for a learner; empty if the leader reports nothing.
fn catch_up_activity(learner: &Member) -> String {
    if let Some(SnapshotProgress { bytes, done_bytes, .. }) = learner.sending {
        let percent = done_bytes.saturating_mul(100).checked_div(bytes).unwrap_or(100);
        return format!("; the leader has sent {percent}% of a snapshot of {bytes} bytes");
    }
    let activity = match learner.feed {
        Some(Feed::Probes) => "; the leader is checking which entries it needs",
        Some(Feed::Entries) => "; the leader is sending entries",
        Some(Feed::Heartbeats) => "; it is not responding to the leader",
        Some(Feed::Snapshot) => "; it needs a snapshot",
        None => "",
    };
    activity.to_owned()
}

fn feed_name(feed: Feed) -> &'static str {
    match feed {
        Feed::Probes => "probes",
        Feed::Entries => "entries",
        Feed::Heartbeats => "heartbeats only (no response)",
        Feed::Snapshot => "needs a snapshot",
    }
}

fn feed_word(feed: Feed) -> &'static str {
    match feed {
        Feed::Probes => "probes",
        Feed::Entries => "entries",
        Feed::Heartbeats => "heartbeats",
        Feed::Snapshot => "snapshot",
    }
}

pub(super) fn progress_json(progress: SnapshotProgress) -> Value {
    let SnapshotProgress { index, bytes, done_bytes } = progress;
    json!({ "index": index, "bytes": bytes, "done_bytes": done_bytes })
}

fn member_json(member: &Member) -> Value {
    let (kind, replaces) = match &member.kind {
        MemberKind::Voter => ("voter", None),
        MemberKind::Learner => ("learner", None),
        MemberKind::Outgoing => ("outgoing", None),
        MemberKind::Promoting { replaces } => ("promoting", replaces.clone()),
        MemberKind::Joining => ("joining", None),
    };
    json!({
        "id": member.id,
        "kind": kind,
        "replaces": replaces,
        "address": member.address,
        "incarnation": format!("{:016x}", member.incarnation),
        "matched": member.matched,
        "state": member.feed.map(feed_word),
        "sending": member.sending.map(progress_json),
        "heard_ms_ago": member.heard_ms_ago,
    })
}

fn reserved_kind(member: &ReservedMember) -> &'static str {
    if member.is_learner { "learner" } else { "voter" }
}

/// It has every field of a member. Its ID is the one that `kvctl member remove` accepts.
fn reserved_json(member: &ReservedMember) -> Value {
    json!({
        "id": format!("{:x}", member.number),
        "kind": "reserved",
        "replaces": null,
        "address": member.address,
        "incarnation": null,
        "matched": null,
        "state": null,
        "sending": null,
        "heard_ms_ago": null,
        "becomes": reserved_kind(member),
    })
}

/// `kvctl member`.
pub(crate) async fn run(context: &CommandContext, args: MemberArgs) -> Result<(), Failure> {
    match args.command {
        MemberCommand::List => list(context).await,
        MemberCommand::Add(args) => add(context, args).await,
        MemberCommand::Promote(args) => {
            change(context, MemberChange::Promote { id: args.id.clone() }).await?;
            until_it_votes(context, &args.id).await
        }
        MemberCommand::Remove(args) => remove(context, args).await,
        MemberCommand::Replace(args) => replace(context, args).await,
        MemberCommand::Sync(args) => sync::run(context, args).await,
    }
}

async fn list(context: &CommandContext) -> Result<(), Failure> {
    let source = find(context).await?;
    if !source.is_leader {
        context.note(&format!(
            "the cluster has no leader; showing the members known to {}",
            source.report.node
        ));
    }
    context.answer(&Members::request(context, source).await)
}

/// What the leader knows, or, without one, the server that has seen most of the log.
async fn find(context: &CommandContext) -> Result<Source, Failure> {
    let status = context.client().cluster().status().await;
    check_access(&status)?;
    let sources = status.servers.iter().filter_map(|server| {
        let report = server.report.clone().ok()?;
        let is_leader = status.leader() == Some(&*report);
        Some(Source { endpoint: server.endpoint.clone(), report, is_leader })
    });
    let latest = sources.max_by_key(|it| (it.is_leader, it.report.term, it.report.last));
    Ok(latest.ok_or_else(|| status.without_answer())?)
}

async fn add(context: &CommandContext, args: AddArgs) -> Result<(), Failure> {
    let AddArgs { id, address, learner } = args;
    if learner {
        change(context, MemberChange::AddLearner { id: id.clone(), address }).await?;
        return done(context, &id, "is a learner; it does not vote until it is promoted").await;
    }
    change(context, MemberChange::AddVoter { id: id.clone(), address }).await?;
    until_it_votes(context, &id).await
}

async fn replace(context: &CommandContext, args: ReplaceArgs) -> Result<(), Failure> {
    let ReplaceArgs { old, new, address } = args;
    let new = new.unwrap_or_else(|| old.clone());
    change(context, MemberChange::Replace { old, new: new.clone(), address }).await?;
    until_it_votes(context, &new).await
}

async fn remove(context: &CommandContext, args: RemoveArgs) -> Result<(), Failure> {
    ask_if_it_is_needed(context, &args.id).await?;
    change(context, MemberChange::Remove { id: args.id.clone() }).await?;
    done(context, &args.id, "was removed from the cluster; you can stop it now").await
}

/// Asks before the removal of a server without which no other one could be lost.
async fn ask_if_it_is_needed(context: &CommandContext, id: &str) -> Result<(), Failure> {
    let status = context.client().cluster().status().await;
    let Some(leader) = status.leader() else { return Ok(()) };
    let is_voter = |member: &&Member| member.kind == MemberKind::Voter;
    if !leader.members.iter().filter(is_voter).any(|member| member.id == id) {
        return Ok(());
    }
    let left = leader.members.iter().filter(is_voter).filter(|member| member.id != id);
    let (mut voters, mut reachable) = (0_usize, 0_usize);
    for member in left {
        voters += 1;
        let is_reachable = status.reports().any(|report| report.node == member.id);
        reachable += usize::from(is_reachable);
    }
    let needed = voters / 2 + 1;
    if reachable > needed || context.assumes_yes() {
        return Ok(());
    }
    let warning = format!(
        "removing {id} leaves {voters} voters ({reachable} reachable, quorum {needed}): the \
         cluster could not tolerate another failure"
    );
    if !context::can_ask() {
        return Err(Failure::usage(warning)
            .detail("nothing was changed")
            .hint("add --yes to remove it anyway"));
    }
    context::ask(&format!("{warning}. Remove it?"), "nothing was changed").await
}

/// Has the leader carry out a change. A user who hears nothing is told where to look.
async fn change(context: &CommandContext, change: MemberChange) -> Result<(), Failure> {
    match context.client().cluster().change_members(change.clone()).await {
        Ok(_) => Ok(()),
        Err(_) if already::holds(context, &change).await => {
            context.note("this change was already made");
            Ok(())
        }
        Err(error) if error.kind() == ErrorKind::Unknown => {
            Err(Failure::from(error)
                .hint("check whether the change was applied: kvctl member list"))
        }
        Err(error) => Err(Failure::from(error).detail("nothing was changed")),
    }
}

async fn until_it_votes(context: &CommandContext, id: &str) -> Result<(), Failure> {
    wait_for_promotion(context, id).await?;
    done(context, id, "is now a voter").await
}

/// Follows a server until it votes, telling how far it is. It may take as long as it needs, but
/// something must move.
async fn wait_for_promotion(context: &CommandContext, id: &str) -> Result<(), Failure> {
    let (mut seen, mut moved) = (None, Instant::now());
    loop {
        if let Ok(Source { report, is_leader: true, .. }) = find(context).await {
            match PromotionProgress::of(&report, id) {
                PromotionProgress::CatchesUp { matched, sent_bytes, activity } => {
                    let progress = Some((matched, sent_bytes));
                    if progress != seen {
                        let last = report.last;
                        context.note(&format!(
                            "{id} is catching up: at entry {matched} of {last}{activity}"
                        ));
                        (seen, moved) = (progress, Instant::now());
                    }
                }
                PromotionProgress::Votes => return Ok(()),
                PromotionProgress::Unsettled => {}
                PromotionProgress::Gone => {
                    let gone = format!("{id} was removed before it became a voter");
                    return Err(Failure::new(Exit::Refused, gone));
                }
            }
        }
        if moved.elapsed() > context.timeout() {
            let stuck = format!("{id} has made no progress for {:?}", context.timeout());
            return Err(Failure::new(Exit::TimedOut, stuck)
                .detail(
                    "it is a member, and becomes a voter once it has caught up and a majority \
                     commits the promotion",
                )
                .hint("check its progress: kvctl member list"));
        }
        tokio::time::sleep(FOLLOW_EVERY).await;
    }
}

/// How far a server has come that is to vote.
#[derive(Clone, Debug, PartialEq, Eq)]
enum PromotionProgress {
    /// It learns.
    CatchesUp {
        /// What it holds of the log.
        matched: u64,
        /// What it was sent of a snapshot.
        sent_bytes: u64,
        /// What the leader is doing for it, as the end of the progress message.
        activity: String,
    },
    /// It is a voter in a configuration that is joint, or that could still be undone.
    Unsettled,
    /// It votes, and that is committed.
    Votes,
    /// It is no member.
    Gone,
}

impl PromotionProgress {
    fn of(report: &StatusReport, id: &str) -> PromotionProgress {
        let lives = || report.members.iter().filter(|member| member.id == id);
        if let Some(learner) = lives().find(|it| matches!(it.kind, MemberKind::Promoting { .. })) {
            let matched = learner.matched.unwrap_or(0);
            let sent_bytes = learner.sending.map_or(0, |sending| sending.done_bytes);
            return PromotionProgress::CatchesUp {
                matched,
                sent_bytes,
                activity: catch_up_activity(learner),
            };
        }
        let votes = lives().any(|it| it.kind == MemberKind::Voter);
        match (votes, !report.joint && report.members_committed) {
            (true, true) => PromotionProgress::Votes,
            (true, false) => PromotionProgress::Unsettled,
            (false, _) => PromotionProgress::Gone,
        }
    }
}

/// What was reached.
struct Done {
    id: String,
    what: &'static str,
    members: Members,
}

impl Answer for Done {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{} {}", self.id, self.what)
    }

    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        self.members.table(out)
    }

    fn json(&self) -> Value {
        self.members.json()
    }
}

async fn done(context: &CommandContext, id: &str, what: &'static str) -> Result<(), Failure> {
    // A leader that was taken out has a successor soon.
    let led = context.until(async || find(context).await.ok().filter(|it| it.is_leader)).await;
    let source = match led {
        Some(source) => source,
        None => find(context).await?,
    };
    let members = Members::request(context, source).await;
    context.confirm(&Done { id: id.to_owned(), what, members })
}

/// Between two looks at a server that catches up.
const FOLLOW_EVERY: std::time::Duration = std::time::Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use kvstore::store::Revision;
    use kvstore::wire::handshake::Timing;
    use kvstore::wire::response::ServerRole;

    use super::*;

    fn report(kind: MemberKind) -> StatusReport {
        let member = |id: &str, kind, matched| Member {
            id: id.to_owned(),
            address: String::new(),
            incarnation: 1,
            kind,
            matched: Some(matched),
            heard_ms_ago: None,
            feed: None,
            sending: None,
        };
        StatusReport {
            node: "s1".to_owned(),
            address: String::new(),
            cluster: "demo".to_owned(),
            cluster_id: None,
            incarnation: 1,
            boot: 1,
            uptime_ms: 1,
            role: ServerRole::Leader,
            term: 1,
            leader: None,
            revision: Revision(1),
            keys: 0,
            live_bytes: 0,
            sessions: 0,
            commit: 8,
            applied: 8,
            durable: 9,
            last: 9,
            snapshot: 0,
            timing: Timing { heartbeat_ms: 50, election_min_ms: 500, election_max_ms: 1000 },
            members: vec![member("s1", MemberKind::Voter, 9), member("s2", kind, 7)],
            joint: false,
            members_committed: true,
            receiving: None,
            warnings: Vec::new(),
        }
    }

    #[test]
    fn a_server_votes_only_once_that_is_committed_and_not_joint() {
        let learns = report(MemberKind::Promoting { replaces: None });
        let activity = String::new();
        assert_eq!(
            PromotionProgress::of(&learns, "s2"),
            PromotionProgress::CatchesUp { matched: 7, sent_bytes: 0, activity }
        );
        assert_eq!(PromotionProgress::of(&learns, "s3"), PromotionProgress::Gone);
        let votes = report(MemberKind::Voter);
        assert_eq!(PromotionProgress::of(&votes, "s2"), PromotionProgress::Votes);
        let joint = StatusReport { joint: true, ..votes.clone() };
        assert_eq!(PromotionProgress::of(&joint, "s2"), PromotionProgress::Unsettled);
        let open = StatusReport { members_committed: false, ..votes };
        assert_eq!(PromotionProgress::of(&open, "s2"), PromotionProgress::Unsettled);
    }

    #[test]
    fn a_commit_waits_for_the_voters_that_have_not_acknowledged() {
        let waits = |report: StatusReport| {
            let members = Members { report: Box::new(report), reserved: Vec::new() };
            members.commit_waits_for().join(" ")
        };
        assert_eq!(waits(report(MemberKind::Voter)), "s2");
        assert_eq!(waits(report(MemberKind::Learner)), "");
        let all = StatusReport { commit: 9, ..report(MemberKind::Voter) };
        assert_eq!(waits(all), "");
    }
}
