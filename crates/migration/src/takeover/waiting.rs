//! Follows the other members until a plan is decided, and says what this member waits for.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use kvstore::escape::visible_short;
use kvstore::server::Level;
use raft::takeover::MemberId;
use tokio::task::{spawn_blocking, spawn_local};
use tokio::time::sleep;

use super::candidate::Candidate;
use super::error::Error;
use super::launch::{OnProgress, Progress};
use super::listeners::Ports;
use super::messages::{Peer, Plan};
use super::peers::{OUTDATED, Peers, Seen, decision};
use super::voter::Voter;

const PROBE_INTERVAL: Duration = Duration::from_millis(200);
const RETRY_DELAY: Duration = Duration::from_millis(500);

pub(super) async fn until_decided(
    (voter, peers): (&Rc<Voter>, &Rc<Peers>),
    own: Option<Plan>,
    ports: &Ports,
    progress: OnProgress<'_>,
) -> Result<Plan, Error> {
    let mut relays = ports.serve(voter, peers).await?;
    let (mut probed, mut reported) = (BTreeSet::new(), String::new());
    let (mut was_ready, mut is_unloaded) = (false, false);
    loop {
        voter.check().and_then(|()| voter.states.check())?;
        let learned = decision(peers.seen.borrow().values());
        learned.map_or(Ok(()), |plan| voter.learn(&plan))?;
        if let Some(plan) = voter.record().decided.clone() {
            return Ok(plan);
        }
        if voter.is_fenced() {
            relays.abort_all();
        }
        for peer in others(voter).into_iter().filter(|peer| probed.insert(peer.id)) {
            spawn_local(follow_health(peer.clone(), Rc::clone(voter), Rc::clone(peers)));
            spawn_local(follow(peer, Rc::clone(voter), Rc::clone(peers)));
        }
        // A member that has not been probed yet may have conflicting data.
        let is_complete = peers.seen.borrow().len() == probed.len();
        let has_conflict =
            peers.seen.borrow().values().any(|(_, seen)| matches!(seen, Seen::Conflict(_)));
        let statuses = Vec::from_iter(peers.waiting().into_iter().map(|(_, status)| status));
        let campaign = voter.update(|it| {
            (is_complete && !has_conflict).then(|| it.acceptor.campaign(&statuses))?
        })?;
        if let Some(campaign) = campaign {
            relays.abort_all();
            progress(Progress::Log(
                Level::Info,
                "a majority runs kvctl, and this member has the latest data; etcd can no longer \
                 start here",
            ));
            if let Err(why) = (Candidate { voter, peers, campaign }).run(own.clone()).await? {
                progress(Progress::Log(
                    Level::Warn,
                    &format!("the takeover will be retried: {why}"),
                ));
                sleep(RETRY_DELAY).await;
            }
            continue;
        }
        let text = describe(voter, peers, has_conflict);
        if is_complete && is_health_known(voter, peers) {
            if !std::mem::replace(&mut is_unloaded, true) {
                // The next turn of this loop reports a failure.
                let states = Arc::clone(&voter.states);
                spawn_blocking(move || states.unload());
            }
            if text != reported {
                progress(Progress::Log(Level::Warn, &text));
                reported = text;
            }
            if !was_ready && is_ready(voter, peers) {
                progress(Progress::Ready("waiting until a majority runs kvctl"));
                was_ready = true;
            }
        }
        voter.changed.notified().await;
    }
}

/// The other members by the accepted plan, and by this member's log.
fn others(voter: &Voter) -> Vec<Peer> {
    let record = voter.record();
    let planned = record.acceptor.accepted().into_iter().flat_map(|plan| &plan.members);
    planned.chain(&record.members).filter(|peer| peer.id != record.me()).cloned().collect()
}

async fn follow(peer: Peer, voter: Rc<Voter>, peers: Rc<Peers>) {
    let record = voter.record().clone();
    loop {
        let seen = peers.probe(&peer, &record).await;
        peers.seen.borrow_mut().insert(peer.id, (peer.clone(), seen));
        voter.changed.notify_one();
        sleep(PROBE_INTERVAL).await;
    }
}

/// This is a task of its own, because etcd responds late without a quorum, which must not delay the
/// takeover.
async fn follow_health(peer: Peer, voter: Rc<Voter>, peers: Rc<Peers>) {
    loop {
        if peers.seen.borrow().get(&peer.id).is_some_and(|(_, seen)| *seen == Seen::Etcd) {
            let is_serving = peers.is_etcd_serving(&peer).await;
            peers.serving.borrow_mut().insert(peer.id, is_serving);
            voter.changed.notify_one();
        } else {
            peers.serving.borrow_mut().remove(&peer.id);
        }
        sleep(PROBE_INTERVAL).await;
    }
}

/// Without a majority, etcd cannot serve, so there is no need to wait for its response.
fn is_health_known(voter: &Voter, peers: &Peers) -> bool {
    let serving = peers.serving.borrow();
    etcd_majority(voter, peers).is_none_or(|etcd| {
        let mut results = etcd.iter().map(|id| serving.get(id));
        results.clone().any(|it| it == Some(&true)) || results.all(|it| it.is_some())
    })
}

/// Whether a rollout should replace the next member. With an even number of voters, there is a step
/// at which neither program has a majority, and only the next member ends the outage.
pub(super) fn is_ready(voter: &Voter, peers: &Peers) -> bool {
    let (seen, record) = (peers.seen.borrow(), voter.record());
    let running = |wanted: fn(&Seen) -> bool| {
        seen.iter().filter(move |(_, (_, seen))| wanted(seen)).map(|(id, _)| *id)
    };
    let kvctl = running(|it| matches!(it, Seen::Waiting(_))).chain([record.me()]);
    let (kvctl, quorums) = (BTreeSet::from_iter(kvctl), record.acceptor.quorums());
    let is_completed_by = |next| quorums.is_met_by(&kvctl.iter().copied().chain([next]).collect());
    let has_all = seen.values().all(|(_, seen)| matches!(seen, Seen::Etcd | Seen::Waiting(_)));
    let has_majority = quorums.is_met_by(&kvctl) || etcd_majority(voter, peers).is_some();
    let is_tie = has_all && !voter.is_fenced() && !has_majority;
    etcd_has_quorum(voter, peers) || is_tie && running(|it| *it == Seen::Etcd).any(is_completed_by)
}

/// Whether the members that run etcd can still serve the clients of this one.
fn etcd_has_quorum(voter: &Voter, peers: &Peers) -> bool {
    let serving = peers.serving.borrow();
    let etcd = etcd_majority(voter, peers).unwrap_or_default();
    !voter.is_fenced() && etcd.iter().any(|id| serving.get(id) == Some(&true))
}

/// The members that run etcd, if they are a majority.
fn etcd_majority(voter: &Voter, peers: &Peers) -> Option<BTreeSet<MemberId>> {
    let seen = peers.seen.borrow();
    let running = seen.iter().filter(|(_, (_, seen))| *seen == Seen::Etcd).map(|(id, _)| *id);
    Some(BTreeSet::from_iter(running)).filter(|it| voter.record().acceptor.quorums().is_met_by(it))
}

fn describe(voter: &Voter, peers: &Peers, has_conflict: bool) -> String {
    let seen = peers.seen.borrow();
    let members = seen
        .values()
        .map(|(peer, seen)| format!("{} {}", visible_short(peer.name.as_bytes()), seen.describe()));
    let members = Vec::from_iter(members).join("; ");
    let kvctl = peers.waiting().into_iter().map(|(peer, _)| peer.id).chain([voter.record().me()]);
    if !has_conflict && voter.record().acceptor.quorums().is_met_by(&kvctl.collect()) {
        return format!(
            "a majority runs kvctl ({members}); waiting for the member with the latest data"
        );
    }
    let state = match (has_conflict, voter.is_fenced(), etcd_has_quorum(voter, peers)) {
        _ if seen.values().any(|(_, seen)| *seen == Seen::Conflict(OUTDATED)) => {
            "Keep this member's data. Stop kvctl on all members, and run `kvctl etcd --unfence` on \
             the outdated one"
        }
        (true, ..) => {
            "Stop all members, and restore them from one snapshot. If only this member is \
             outdated, replace it with `etcdctl member remove` and `add`"
        }
        (_, true, _) => "The takeover has begun, so etcd can no longer start here",
        (_, _, true) => {
            "Until then, etcd has one member less, clients are relayed to it, and it can be \
             started here again"
        }
        (_, _, false) => {
            "etcd has no quorum, so the cluster is unavailable; replace another member, or start \
             etcd here again"
        }
    };
    format!("waiting until a majority of the voters runs kvctl ({members}). {state}")
}
