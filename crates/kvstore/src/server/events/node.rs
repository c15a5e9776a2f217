//! The events of the Raft node, whose times are in ticks. Each is described in the file of its
//! subject.

use std::time::Duration;

use raft::node::Event;

use super::{disk, election, members, replication};
use crate::event::record::Record;

pub(super) fn describe(event: &Event, tick: Duration) -> Record {
    let time = |ticks: &u32| tick * *ticks;
    match event {
        Event::PreVoteStarted { campaign, silent_ticks, asked } => {
            election::pre_vote_started(*campaign, time(silent_ticks), asked)
        }
        Event::ElectionStarted { term, silent_ticks, reason, asked } => {
            election::election_started(*term, time(silent_ticks), *reason, asked)
        }
        Event::VoteRequestAnswered { candidate, term, vote_kind, refusal } => {
            election::vote_request_answered(*candidate, *term, *vote_kind, *refusal)
        }
        Event::VoteReceived { voter, term, vote_kind, granted } => {
            election::vote_received(*voter, *term, *vote_kind, *granted)
        }
        Event::BecameLeader { term, votes, voters } => {
            election::became_leader(*term, votes, *voters)
        }
        Event::BecameFollower { term, leader, timeout_ticks } => {
            election::became_follower(*term, *leader, time(timeout_ticks))
        }
        Event::LeaderCrashed { leader, term } => election::leader_crashed(*leader, *term),
        Event::CannotCampaign { blocker } => election::cannot_campaign(*blocker),
        Event::SteppedDown { term, reason } => election::stepped_down(*term, *reason),
        Event::TransferPlanned { to, ticks } => election::transfer_planned(*to, time(ticks)),
        Event::TransferBegun { to, reason } => election::transfer_begun(*to, *reason),
        Event::TransferTimedOut { to } => election::transfer_timed_out(*to),
        Event::MembersChanged { index, configuration } => members::changed(*index, configuration),
        Event::Removed { index } => members::removed(*index),
        Event::FollowerLags { follower, from, to } => {
            replication::follower_lags(*follower, *from, *to)
        }
        Event::FollowerCaughtUp { follower, at } => replication::follower_caught_up(*follower, *at),
        Event::CatchingUp { leader, from, to } => replication::catching_up(*leader, *from, *to),
        Event::SnapshotOffered { follower, index } => {
            replication::snapshot_offered(*follower, *index)
        }
        Event::SnapshotInstalled { index } => replication::snapshot_installed(*index),
        Event::Truncated { after, last } => replication::truncated(*after, *last),
        Event::Ignored { from, reason } => replication::ignored(*from, reason),
        Event::DiskSlow { ticks } => disk::slow(time(ticks)),
        Event::DiskRecovered { ticks } => disk::recovered(time(ticks)),
        Event::DiskFull { free_bytes } => disk::full(*free_bytes),
        Event::DiskSpaceFreed { bytes } => disk::space_freed(*bytes),
        Event::Damage(event) => disk::damage(event, tick),
    }
}
