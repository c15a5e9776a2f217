//! Follows the other members until a plan is decided, and says what this member waits for.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use kvstore::escape::visible_short;
use kvstore::server::{DialError, Level, Rehearsal};
use raft::node::NodeId;
use raft::takeover::MemberId;
use tokio::task::{JoinSet, spawn_blocking, spawn_local};
use tokio::time::{sleep, timeout};

use super::candidate::Candidate;
use super::error::Error;
use super::launch::{OnProgress, Progress};
use super::links;
use super::listeners::Ports;
use super::messages::{Peer, Plan};
use super::peers::{OUTDATED, Peers, Seen, decision};
use super::plan::server_id_of;
use super::voter::Voter;

const PROBE_INTERVAL: Duration = Duration::from_millis(200);
/// How long a member that is slow to respond for the first time may delay the takeover.
const FIRST_PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_millis(500);

pub(super) async fn until_decided(
    (voter, peers): (&Rc<Voter>, &Rc<Peers>),
    own: Option<Plan>,
    ports: &Ports,
    progress: OnProgress<'_>,
) -> Result<Plan, Error> {
    let mut relays = ports.serve(voter, peers).await?;
    let (mut probed, mut reported) = (BTreeSet::new(), String::new());
    let (mut was_ready, mut was_listed, mut is_unloaded) = (false, false, false);
    spawn_local(follow_self(Rc::clone(voter), Rc::clone(peers), Rc::clone(&ports.rehearsal)));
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
            spawn_local(follow(
                peer,
                Rc::clone(voter),
                Rc::clone(peers),
                Rc::clone(&ports.rehearsal),
            ));
        }
        // A member that has not been probed yet may have conflicting data.
        let is_complete = peers.seen.borrow().len() == probed.len();
        let has_conflict =
            peers.seen.borrow().values().any(|(_, seen)| matches!(seen, Seen::Conflict(_)));
        if is_complete
            && !has_conflict
            && campaign((voter, peers), &own, &mut relays, progress).await?
        {
            continue;
        }
        let own_dial = peers.dials.borrow().get(&voter.record().me()).cloned();
        if let Some(Err(DialError::Refused(why))) = &own_dial
            && is_complete
            && !voter.is_fenced()
        {
            return Err(Error::Unreachable(why.clone()));
        }
        let text = describe(voter, peers, has_conflict);
        if is_complete && own_dial.is_some() && is_health_known(voter, peers) {
            if !std::mem::replace(&mut is_unloaded, true) {
                // The next turn of this loop reports a failure.
                let states = Arc::clone(&voter.states);
                spawn_blocking(move || states.unload());
            }
            if text != reported {
                progress(Progress::Log(Level::Warn, &text));
                reported = text;
            }
            if !was_listed && let Some(peer) = listing_member(voter, peers) {
                progress(Progress::Listed(peer));
                was_listed = true;
            }
            if !was_ready && is_ready(voter, peers) {
                progress(Progress::Ready("waiting until a majority runs kvctl"));
                was_ready = true;
            }
        }
        voter.changed.notified().await;
    }
}

/// Runs a ballot if this member is the candidate, and returns whether it was.
async fn campaign(
    (voter, peers): (&Voter, &Peers),
    own: &Option<Plan>,
    relays: &mut JoinSet<()>,
    progress: OnProgress<'_>,
) -> Result<bool, Error> {
    let Some(partners) = links::partners(&voter.record(), peers) else { return Ok(false) };
    let (partners, statuses): (Vec<_>, Vec<_>) = partners.into_iter().unzip();
    let Some(campaign) = voter.update(|it| it.acceptor.campaign(&statuses))? else {
        return Ok(false);
    };
    relays.abort_all();
    progress(Progress::Log(
        Level::Info,
        "a majority runs kvctl, and this member has the latest data; etcd can no longer start here",
    ));
    if let Err(why) = (Candidate { voter, peers, partners, campaign }).run(own.clone()).await? {
        progress(Progress::Log(Level::Warn, &format!("the takeover will be retried: {why}")));
        sleep(RETRY_DELAY).await;
    }
    Ok(true)
}

/// A running member that lists this one. One that runs kvctl dials only those that it lists.
fn listing_member(voter: &Voter, peers: &Peers) -> Option<NodeId> {
    let record = voter.record();
    let caller = || peers.callers.borrow().iter().copied().find(|id| *id != record.me());
    let id = peers.listed_by.get().or_else(caller)?;
    let peer = record.known_members().find(|peer| peer.id == id)?;
    NodeId::new(&server_id_of(peer, &record.members)).ok()
}

fn others(voter: &Voter) -> Vec<Peer> {
    let record = voter.record();
    record.known_members().filter(|peer| peer.id != record.me()).cloned().collect()
}

async fn follow(peer: Peer, voter: Rc<Voter>, peers: Rc<Peers>, rehearsal: Rc<Rehearsal>) {
    let (record, mut callers) = (voter.record().clone(), peers.callers.subscribe());
    let probe = async {
        loop {
            let seen = peers.probe(&peer, &record).await;
            if matches!(seen, Seen::Waiting(_)) {
                let dial = rehearsal.dial(peer.id, &peer.address).await;
                peers.dials.borrow_mut().insert(peer.id, dial);
            } else {
                peers.dials.borrow_mut().remove(&peer.id);
            }
            peers.seen.borrow_mut().insert(peer.id, (peer.clone(), seen));
            voter.changed.notify_one();
            // Clients are waiting if a new caller completes the majority.
            let _ = timeout(PROBE_INTERVAL, callers.changed()).await;
        }
    };
    let stop_waiting = async {
        sleep(FIRST_PROBE_TIMEOUT).await;
        let seen = Seen::Absent(format!("has not responded at {} yet", peer.address));
        peers.seen.borrow_mut().entry(peer.id).or_insert((peer.clone(), seen));
        voter.changed.notify_one();
    };
    tokio::join!(probe, stop_waiting);
}

async fn follow_self(voter: Rc<Voter>, peers: Rc<Peers>, rehearsal: Rc<Rehearsal>) {
    let record = voter.record().clone();
    loop {
        let dial = links::dial_self(&record, (&peers, &rehearsal)).await;
        peers.dials.borrow_mut().insert(record.me(), dial.clone());
        voter.changed.notify_one();
        if dial.is_ok() {
            return;
        }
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

/// Whether a rollout should replace the next member. With an even number of voters, or a member
/// that is reachable in only one direction, there is a step at which neither program has a
/// majority, and only the next member ends the outage.
pub(super) fn is_ready(voter: &Voter, peers: &Peers) -> bool {
    let (seen, record) = (peers.seen.borrow(), voter.record());
    let (me, quorums, reached) = (record.me(), record.acceptor.quorums(), peers.reached());
    let is_linked = |id: &MemberId| links::is_linked(&record, peers, me, *id);
    let waiting = peers.waiting().into_iter().map(|(peer, _)| peer.id);
    let kvctl = BTreeSet::from_iter(waiting.filter(is_linked).chain([me]));
    let etcd = seen.iter().filter(|(_, (_, seen))| *seen == Seen::Etcd).map(|(id, _)| *id);
    let (etcd, callers) = (BTreeSet::from_iter(etcd), peers.callers.borrow());
    let is_completed_by = |next: &MemberId| quorums.is_met_by(&(&kvctl | &[*next].into()));
    let is_present = |id| [&etcd, &kvctl, &reached, &callers].iter().any(|it| it.contains(id));
    let has_majority = quorums.is_met_by(&kvctl) || quorums.is_met_by(&etcd);
    let is_tie = seen.keys().all(is_present) && !voter.is_fenced() && !has_majority;
    reached.contains(&me)
        && (etcd_has_quorum(voter, peers) || is_tie && etcd.iter().any(is_completed_by))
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
    let (seen, record) = (peers.seen.borrow(), voter.record());
    let mut members = Vec::from_iter(seen.values().map(|seen| {
        let name = visible_short(seen.0.name.as_bytes());
        format!("{name} {}", links::describe(&record, peers, seen))
    }));
    if let Some(Err(error)) = peers.dials.borrow().get(&record.me()) {
        members.push(format!("kvctl's peer protocol does not reach this member: {error}"));
    }
    let members = members.join("; ");
    if !has_conflict && links::partners(&record, peers).is_some() {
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
            "Until then, etcd has one member less, and clients are relayed to the other members. \
             You can still put etcd back here"
        }
        (_, _, false) => {
            "etcd has no quorum, so the cluster is unavailable; replace another member, or start \
             etcd here again"
        }
    };
    let kvctl = peers.waiting().into_iter().map(|(peer, _)| peer.id).chain([record.me()]);
    let goal = match !has_conflict && record.acceptor.quorums().is_met_by(&kvctl.collect()) {
        true => "can connect to each other",
        false => "runs kvctl",
    };
    format!("waiting until a majority of the voters {goal} ({members}). {state}")
}
