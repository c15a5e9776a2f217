//! What scripts show: one line for each thing that happened or was said.

use std::fmt::Write;

use raft::node::{
    CampaignBlocker, CampaignReason, ChangeEnded, ChangeOutcome, Configuration, DamageEvent, Entry,
    EntryKind, Envelope, Event, Index, Learner, LearnerPlan, Member, Message, NodeId, Position,
    ProposalEnded, ProposalOutcome, ReadEnded, StepDown, TransferEnded, TransferOutcome, VoteKind,
    VoteRefusal, Voter,
};

use super::membership::LIFE;

pub fn envelope(envelope: &Envelope) -> String {
    let Envelope { from, to, term, message } = envelope;
    let details = match message {
        Message::PreVoteRequest { campaign, last } => format!("campaign={campaign} last={last}"),
        Message::Priority { priority } => priority.to_string(),
        Message::PreVoteGranted { campaign } | Message::PreVoteRefused { campaign } => {
            format!("campaign={campaign}")
        }
        Message::VoteRequest { last, reason: CampaignReason::ElectionTimeout }
        | Message::TimeoutNow { last } => {
            format!("last={last}")
        }
        Message::VoteRequest { last, reason: CampaignReason::Transfer } => {
            format!("last={last} by transfer")
        }
        Message::VoteGranted | Message::VoteRefused | Message::StaleTerm => String::new(),
        Message::Append { previous, entries, commit, heartbeat_seq, .. } => {
            let entries: Vec<String> = entries.iter().map(entry).collect();
            format!(
                "previous={previous} commit={commit} seq={heartbeat_seq} [{}]",
                entries.join(", ")
            )
        }
        Message::AppendAccepted { matched } => format!("matched={matched}"),
        Message::AppendAcceptedInPart { matched, verified } => {
            format!("matched={matched} verified={verified}")
        }
        Message::RepairRequest { positions } => positions_text(positions),
        Message::RepairResponse { entries, missing, compacted } => {
            let entries: Vec<String> = entries.iter().map(entry).collect();
            let missing = positions_text(missing);
            format!("[{}] missing=[{missing}] compacted={compacted}", entries.join(", "))
        }
        Message::AppendRejected { previous, hint } => format!("previous={previous} hint={hint}"),
        Message::HeartbeatAck { heartbeat_seq } => format!("seq={heartbeat_seq}"),
        Message::SnapshotOffer { snapshot, .. } => format!("snapshot={}", snapshot.position),
        Message::SnapshotRequest { after } => format!("after={after}"),
        Message::ReadIndexRequest { counter, .. } => format!("counter={counter}"),
        Message::ReadIndexResponse { counter, index, .. } => {
            format!("counter={counter} index={index}")
        }
    };
    format!("  {from} -> {to} t{term} {} {details}", message.name()).trim_end().to_string()
}

fn positions_text(positions: &[Position]) -> String {
    positions.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
}

pub fn entry(entry: &Entry) -> String {
    let what = command(entry).unwrap_or_else(|| match entry.kind {
        EntryKind::Empty => "empty".into(),
        _ if entry.index == Index(1) => "configuration".into(),
        _ => {
            let decoded = Configuration::decode(&entry.payload.bytes);
            format!("({})", configuration(&decoded.expect("a node wrote it")))
        }
    });
    format!("{} {what}", entry.position())
}

/// The voters, who voted before, who learns and what for.
pub fn configuration(configuration: &Configuration) -> String {
    let names = |voters: &[Voter]| {
        let names = voters.iter().map(|voter| life(voter.member));
        names.collect::<Vec<_>>().join(" ")
    };
    let mut text = names(configuration.voters());
    if text.is_empty() {
        return "nobody".into();
    }
    if configuration.is_joint() {
        let _ = write!(text, " and {}", names(configuration.outgoing()));
    }
    for Learner { member, plan, .. } in configuration.learners() {
        let _ = write!(text, ", {} ", life(*member));
        text += &match plan {
            LearnerPlan::Stay => "learns".to_string(),
            LearnerPlan::Promote { replaces: None } => "is to vote".to_string(),
            LearnerPlan::Promote { replaces: Some(old) } => format!("is to replace {}", life(*old)),
        };
    }
    for member in configuration.members() {
        if let Some(number) = configuration.claimed_id(member) {
            let _ = write!(text, ", {} is #{number}", life(member));
        }
    }
    for reservation in configuration.reservations() {
        let role = format!("{:?}", reservation.role).to_lowercase();
        let _ = write!(text, ", #{} is reserved for a {role}", reservation.id);
    }
    text
}

/// A server's name, with a prime for every directory that it lost.
fn life(member: Member) -> String {
    let primes = usize::try_from(member.incarnation.0 / LIFE).expect("few lives");
    format!("{}{}", member.id, "'".repeat(primes))
}

pub fn change(ended: ChangeEnded) -> String {
    let outcome = match ended.outcome {
        ChangeOutcome::Finished => "is finished",
        ChangeOutcome::Certain => "will be finished by the next leader",
        ChangeOutcome::Unknown => "has an unknown end",
    };
    format!("change {} {outcome}", ended.index)
}

pub fn transfer(ended: TransferEnded) -> String {
    let to = ended.to;
    match ended.outcome {
        TransferOutcome::HandedOver => format!("transfer to {to} ended: handed over"),
        TransferOutcome::TimedOut => format!("transfer to {to} ended: timed out"),
        TransferOutcome::LeadershipLost => format!("transfer to {to} ended: leadership lost"),
    }
}

/// What a command says; `None` for an entry that is none.
pub fn command(entry: &Entry) -> Option<String> {
    (entry.kind == EntryKind::Command)
        .then(|| String::from_utf8_lossy(&entry.payload.bytes).into_owned())
}

pub fn ended(ended: &ProposalEnded) -> String {
    let outcome = match ended.outcome {
        ProposalOutcome::Committed => "committed",
        ProposalOutcome::Superseded => "superseded",
        ProposalOutcome::Unknown => "unknown",
    };
    format!("proposals {}..{} {outcome}", ended.indexes.start(), ended.indexes.end())
}

pub fn read(read: &ReadEnded) -> String {
    match read.outcome {
        Ok(index) => format!("read {} may be answered at {index}", read.id),
        Err(changed) => format!("read {} ended: {changed}", read.id),
    }
}

pub fn event(event: &Event) -> String {
    match event {
        Event::PreVoteStarted { campaign, asked, .. } => {
            format!("asks {} about term {campaign}", names(asked))
        }
        Event::ElectionStarted { term, asked, .. } => {
            format!("CAMPAIGNS in {term}, asks {}", names(asked))
        }
        Event::MembersChanged { index, configuration: members } => {
            format!("from {index} on: {}", configuration(members))
        }
        Event::Removed { index } => format!("is out of the cluster since {index}"),
        Event::TransferPlanned { to, ticks } => format!("will hand over to {to} in {ticks} ticks"),
        Event::TransferBegun { to, .. } => format!("hands over to {to}"),
        Event::TransferTimedOut { to } => format!("gives up handing over to {to}"),
        Event::VoteRequestAnswered { candidate, term, vote_kind, refusal } => {
            let kind = kind(*vote_kind);
            match refusal {
                None => format!("gives {candidate} its {kind} in {term}"),
                Some(refusal) => {
                    format!("refuses {candidate} its {kind} in {term}: {}", why_not(*refusal))
                }
            }
        }
        Event::VoteReceived { voter, term, vote_kind, granted } => {
            let kind = kind(*vote_kind);
            let said = if *granted { "yes" } else { "no" };
            format!("hears {said} of {voter} ({kind} in {term})")
        }
        Event::BecameLeader { term, votes, voters } => {
            format!("LEADS in {term} with {} of {voters} ({})", votes.len(), names(votes))
        }
        Event::BecameFollower { term, leader: Some(leader), .. } => {
            format!("follows {leader} in {term}")
        }
        Event::BecameFollower { term, leader: None, .. } => format!("waits in {term}"),
        Event::LeaderCrashed { leader, term } => format!("knows that {leader} of {term} is gone"),
        Event::CannotCampaign { blocker } => {
            format!("does not campaign: {}", why_it_waits(*blocker))
        }
        Event::DiskSlow { ticks } => format!("has a slow disk: {ticks} ticks for a write"),
        Event::DiskFull { free_bytes } => format!("takes no entries: room for {free_bytes} bytes"),
        Event::DiskSpaceFreed { bytes } => format!("has room again: {bytes} bytes"),
        Event::DiskRecovered { ticks } => format!("has a quick disk again: {ticks} ticks"),
        Event::SteppedDown { term, reason } => match reason {
            StepDown::LaterTerm(later) => format!("steps down in {term}: term {later} has begun"),
            StepDown::NoQuorum => format!("steps down in {term}: no quorum"),
            StepDown::NotAVoter => format!("steps down in {term}: it does not vote"),
            StepDown::NoSpace => format!("steps down in {term}: a majority has no room"),
            StepDown::Damaged => format!("steps down in {term}: it lost what it has not applied"),
        },
        Event::FollowerLags { follower, from, to } => {
            format!("finds {follower} to lack {from}..{to}")
        }
        Event::FollowerCaughtUp { follower, at } => format!("finds {follower} caught up at {at}"),
        Event::CatchingUp { leader, from, to } => format!("lacks {from}..{to} of {leader}"),
        Event::SnapshotOffered { follower, index } => {
            format!("offers {follower} its snapshot at {index}")
        }
        Event::SnapshotInstalled { index } => format!("goes on from the snapshot at {index}"),
        Event::Truncated { after, last } => format!("truncates {}..{last}", after.next()),
        Event::Damage(event) => damage(event),
        Event::Ignored { from, reason } => format!("ignores {from}: {reason}"),
    }
}

fn damage(event: &DamageEvent) -> String {
    match event {
        DamageEvent::Found { entries, first, last, asked } => {
            format!("finds {entries} damaged, {first}..{last}, to ask {}", names(asked))
        }
        DamageEvent::Repaired { entries, from, left, .. } => {
            format!("has repaired {entries} from {from}, {left} left")
        }
        DamageEvent::Unrecoverable { entries, first } => {
            format!("finds nobody who has its {entries} damaged, from {first} on")
        }
    }
}

fn kind(vote_kind: VoteKind) -> &'static str {
    match vote_kind {
        VoteKind::PreVote => "pre-vote",
        VoteKind::Vote => "vote",
    }
}

fn why_not(refusal: VoteRefusal) -> String {
    match refusal {
        VoteRefusal::HasLeader(leader) => format!("it hears from {leader}"),
        VoteRefusal::VotedFor(other) => format!("it voted for {other}"),
        VoteRefusal::LogBehind { theirs, mine } => {
            format!("its log ends at {theirs}, before {mine}")
        }
        VoteRefusal::StaleTerm(term) => format!("its own term is {term}"),
    }
}

fn why_it_waits(blocker: CampaignBlocker) -> String {
    match blocker {
        CampaignBlocker::Learner => "it learns".into(),
        CampaignBlocker::NotListed => "it is not listed".into(),
        CampaignBlocker::NoState => "it has no state".into(),
        CampaignBlocker::Damaged(entries) => format!("{entries} damaged"),
        CampaignBlocker::Forked { leader } => format!("{leader} lacks committed entries"),
    }
}

fn names(ids: &[NodeId]) -> String {
    if ids.is_empty() {
        return "nobody".into();
    }
    ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
}
