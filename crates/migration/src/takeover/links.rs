//! Which members' servers could connect to each other.
//!
//! The takeover speaks HTTP, which passes through proxies and certificate checks that the server's
//! own protocol does not. So each waiting member also dials the others with a [`Rehearsal`] of its
//! server, and reports which of them it has reached.

use std::collections::BTreeSet;
use std::path::Path;

use kvstore::config::{Config, Url};
use kvstore::server::{DialError, Rehearsal};
use raft::takeover::{MemberId, Status};

use super::error::Error;
use super::launch::Identity;
use super::messages::{Peer, Record};
use super::peers::{Peers, Seen};

/// A self-signed certificate is kept in `data`. See [`Rehearsal::new`] for `scratch`.
pub(super) fn rehearsal(
    config: &Config,
    record: &Record,
    (data, scratch): (&Path, &Path),
) -> Result<Rehearsal, Error> {
    let member = |peer: &Peer| {
        (peer.id, peer.address.clone(), Vec::from_iter(Url::parse_peers(&peer.peer_urls)))
    };
    let members = (record.me(), record.known_members().map(member).collect());
    Rehearsal::new((config, &Identity::of(record).id), members, (data, scratch))
        .map_err(Error::system)
}

/// The waiting members with which this one can take over, or `None` if it belongs to no quorum
/// whose servers can all connect to each other.
pub(super) fn partners(record: &Record, peers: &Peers) -> Option<Vec<(Peer, Status)>> {
    let mut waiting = peers.waiting();
    let others = waiting.iter().map(|(peer, _)| peer.id).collect();
    let is_linked = |one, other| is_linked(record, peers, one, other);
    let partners = record.acceptor.quorums().partners(record.me(), &others, &is_linked)?;
    waiting.retain(|(peer, _)| partners.contains(&peer.id));
    Some(waiting)
}

/// Whether each of two waiting members has reached the other. An earlier release has no rehearsal,
/// and is assumed to be reachable once this member has passed [`dial_self`].
pub(super) fn is_linked(record: &Record, peers: &Peers, one: MemberId, other: MemberId) -> bool {
    let reached = |member| match peers.seen.borrow().get(&member) {
        _ if member == record.me() => Some(peers.reached()),
        Some((_, Seen::Waiting(standing))) => standing.reached.clone(),
        _ => Some(BTreeSet::new()),
    };
    match reached(one).zip(reached(other)) {
        Some((ones, others)) => ones.contains(&other) && others.contains(&one),
        None => peers.reached().contains(&record.me()),
    }
}

/// Finds a fault that no other member's server would get past, while etcd still has its quorum.
/// Many members cannot reach their own URL at all, so a failure counts only if HTTP gets through.
pub(super) async fn dial_self(
    record: &Record,
    (peers, rehearsal): (&Peers, &Rehearsal),
) -> Result<(), DialError> {
    let Some(me) = record.members.iter().find(|peer| peer.id == record.me()) else { return Ok(()) };
    if record.acceptor.quorums().is_met_by(&[me.id].into()) {
        return Ok(());
    }
    let (dialed, seen) = tokio::join!(rehearsal.dial(me.id, &me.address), peers.probe(me, record));
    if matches!(seen, Seen::Waiting(_)) { dialed } else { Ok(()) }
}

/// A phrase that follows the name of another member.
pub(super) fn describe(record: &Record, peers: &Peers, (peer, seen): &(Peer, Seen)) -> String {
    match (seen, peers.dials.borrow().get(&peer.id)) {
        (Seen::Waiting(_), _) if is_linked(record, peers, record.me(), peer.id) => seen.describe(),
        (Seen::Waiting(_), Some(Err(error))) => {
            format!("runs kvctl, but kvctl's peer protocol does not reach it: {error}")
        }
        (Seen::Waiting(_), _) => "runs kvctl, but has not connected to this member".to_owned(),
        _ => seen.describe(),
    }
}
