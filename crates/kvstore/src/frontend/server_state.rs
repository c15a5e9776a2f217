//! What the event loop publishes about its server, for front ends to read without a lock.

use std::pin::pin;
use std::sync::atomic::Ordering::{Acquire, Release};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU16, AtomicU64};

use raft::node::{Node, Term};
use tokio::sync::Notify;

use crate::service::Isolation;
use crate::store::{FeatureLevel, Revision};

/// The state of a server. Each field is current, but the fields may be from consecutive turns of
/// the event loop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServerState {
    /// The 64-bit ID of the cluster, or 0 until this server belongs to one.
    pub cluster_id: u64,
    /// The [number](crate::service::member_number) of this server, or 0 until it is in a cluster.
    pub member_id: u64,
    /// The Raft term.
    pub term: Term,
    /// Whether this server knows the leader of its term.
    pub has_leader: bool,
    /// Whether it has known a leader at any time since it started.
    pub has_had_leader: bool,
    /// The feature level, as far as this server has applied the log.
    pub level: FeatureLevel,
    /// Whether auth is enabled, as far as this server has applied the log.
    pub is_auth_enabled: bool,
    /// Whether this server has begun to shut down. It serves requests for a moment longer.
    pub is_stopping: bool,
    /// Whether the cluster has removed this server.
    pub is_removed: bool,
    /// Whether its data differs from that of other members, so that it serves no clients.
    pub is_quarantined: bool,
    /// Whether it is cut off from its cluster.
    pub isolation: Isolation,
}

impl ServerState {
    /// Whether clients must move to another server.
    #[must_use]
    pub fn is_leaving(&self) -> bool {
        self.is_stopping || self.is_removed
    }

    /// Whether it hears neither a leader nor a quorum of the voters.
    #[must_use]
    pub fn is_isolated(&self) -> bool {
        self.isolation != Isolation::Connected
    }
}

/// A [`ServerState`] that the event loop writes and any thread reads.
#[derive(Debug, Default)]
pub(crate) struct PublishedState {
    cluster_id: AtomicU64,
    member_id: AtomicU64,
    term: AtomicU64,
    has_leader: AtomicBool,
    has_had_leader: AtomicBool,
    level: AtomicU16,
    is_auth_enabled: AtomicBool,
    is_stopping: AtomicBool,
    is_removed: AtomicBool,
    is_quarantined: AtomicBool,
    isolation: AtomicU8,
    /// At most the revision of the store. It changes too often to wake the waiting tasks.
    revision: AtomicU64,
    changed: Notify,
}

impl PublishedState {
    pub(super) fn get(&self) -> ServerState {
        // The level is read first and written last, so the IDs are set whenever the level is.
        ServerState {
            level: FeatureLevel(self.level.load(Acquire)),
            cluster_id: self.cluster_id.load(Acquire),
            member_id: self.member_id.load(Acquire),
            term: Term(self.term.load(Acquire)),
            has_leader: self.has_leader.load(Acquire),
            has_had_leader: self.has_had_leader.load(Acquire),
            is_auth_enabled: self.is_auth_enabled.load(Acquire),
            is_stopping: self.is_stopping.load(Acquire),
            is_removed: self.is_removed.load(Acquire),
            is_quarantined: self.is_quarantined.load(Acquire),
            isolation: match self.isolation.load(Acquire) {
                it if it == Isolation::Connected as u8 => Isolation::Connected,
                it if it == Isolation::Recent as u8 => Isolation::Recent,
                _ => Isolation::Lasting,
            },
        }
    }

    pub(super) async fn wait_until(&self, holds: impl Fn(&ServerState) -> bool) -> ServerState {
        loop {
            let changed = pin!(self.changed.notified());
            let state = self.get();
            if holds(&state) {
                return state;
            }
            changed.await;
        }
    }

    pub(super) fn revision(&self) -> Revision {
        Revision(self.revision.load(Acquire))
    }

    pub(crate) fn set_revision(&self, revision: Revision) {
        self.revision.store(revision.0, Release);
    }

    pub(super) fn set_identity(&self, cluster_number: u64, member_number: u64) {
        self.cluster_id.store(cluster_number, Release);
        self.member_id.store(member_number, Release);
    }

    /// Wakes the waiting tasks if anything has changed.
    pub(crate) fn update(&self, node: &Node, level: FeatureLevel, isolation: Isolation) {
        let before = self.get();
        let (term, has_leader, is_quarantined) =
            (node.term(), node.leader().is_some(), node.is_quarantined());
        if before != (ServerState { term, has_leader, is_quarantined, isolation, level, ..before })
        {
            self.term.store(term.0, Release);
            self.has_leader.store(has_leader, Release);
            self.has_had_leader.fetch_or(has_leader, Release);
            self.is_quarantined.store(is_quarantined, Release);
            self.isolation.store(isolation as u8, Release);
            self.level.store(level.0, Release);
            self.changed.notify_waiters();
        }
    }

    pub(crate) fn set_auth_enabled(&self, is_enabled: bool) {
        self.is_auth_enabled.store(is_enabled, Release);
        self.changed.notify_waiters();
    }

    pub(crate) fn set_removed(&self) {
        self.is_removed.store(true, Release);
        self.changed.notify_waiters();
    }

    pub(crate) fn set_stopping(&self) {
        self.is_stopping.store(true, Release);
        self.changed.notify_waiters();
    }
}
