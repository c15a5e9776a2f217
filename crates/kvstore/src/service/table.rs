//! The table of requests in flight. A key of this table is the replica's token or read id for the
//! request.

use std::time::Duration;

use raft::node::Member;
use slab::Slab;

use super::forward::message::Attempt;
use super::prefix_reservations::PrefixReservations;
use super::request::{Request, Requester};

/// The memory that requests in flight may use. Further requests are rejected.
pub(crate) const PENDING_BYTES_MAX: u64 = 256 << 20;

/// Where the response to a request goes.
#[derive(Debug)]
pub(super) enum Origin<R> {
    /// To a front end of this server.
    Local(R),
    /// To the forwarder of this server, which has made this attempt as the leader.
    Own(Attempt),
    /// To the member that forwarded it.
    Forwarded(Box<(Member, Attempt)>),
    /// To the publisher of client URLs, which has made the proposal for this member.
    ClientUrls(Box<Member>),
    /// Nowhere: the requester was told of the timeout. The entry stays until the replica has
    /// completed it, so that its key is not reused too early.
    Abandoned,
}

#[derive(Debug)]
pub(super) struct Pending<R> {
    pub(super) origin: Origin<R>,
    pub(super) request: Request,
    pub(super) arrived: Duration,
    /// The memory that it is assumed to use.
    pub(super) bytes: u64,
    /// It is a write that counts toward the window of this server's admission control.
    pub(super) is_admitted: bool,
    /// The part of the storage quota that it holds while it is with the replica.
    pub(super) reserved: u64,
}

impl<R: Requester> Pending<R> {
    pub(super) fn is_abandoned(&self) -> bool {
        match &self.origin {
            Origin::Local(requester) => requester.is_cancelled(),
            Origin::Own(_) | Origin::Forwarded(_) | Origin::ClientUrls(_) => false,
            Origin::Abandoned => true,
        }
    }
}

/// Invariant: `bytes`, `write_bytes` and `reserved` are the sums over `entries`.
#[derive(Debug)]
pub(super) struct RequestTable<R> {
    entries: Slab<Pending<R>>,
    bytes: u64,
    write_bytes: u64,
    reserved: u64,
    pub(super) prefixes: PrefixReservations,
}

impl<R> RequestTable<R> {
    pub(super) fn new() -> RequestTable<R> {
        RequestTable {
            entries: Slab::new(),
            bytes: 0,
            write_bytes: 0,
            reserved: 0,
            prefixes: PrefixReservations::default(),
        }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    #[inline(always)]
    pub(super) fn insert(&mut self, pending: Pending<R>) -> usize {
        self.bytes += pending.bytes;
        self.write_bytes += if pending.is_admitted { pending.bytes } else { 0 };
        self.reserved += pending.reserved;
        self.entries.insert(pending)
    }

    #[inline(always)]
    pub(super) fn remove(&mut self, key: usize) -> Option<Pending<R>> {
        let pending = self.entries.try_remove(key)?;
        self.bytes -= pending.bytes;
        self.write_bytes -= if pending.is_admitted { pending.bytes } else { 0 };
        self.reserved -= pending.reserved;
        self.prefixes.release(key);
        Some(pending)
    }

    /// The size of the admitted writes.
    pub(super) fn write_bytes(&self) -> u64 {
        self.write_bytes
    }

    pub(super) fn reserved_bytes(&self) -> u64 {
        self.reserved
    }

    /// Replaces the reservation of a request.
    pub(super) fn reserve(&mut self, key: usize, bytes: u64) {
        if let Some(pending) = self.entries.get_mut(key) {
            self.reserved = self.reserved - std::mem::replace(&mut pending.reserved, bytes) + bytes;
        }
    }

    pub(super) fn get(&self, key: usize) -> Option<&Pending<R>> {
        self.entries.get(key)
    }

    pub(super) fn get_mut(&mut self, key: usize) -> Option<&mut Pending<R>> {
        self.entries.get_mut(key)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (usize, &Pending<R>)> {
        self.entries.iter()
    }
}

/// The key for a token or a read id.
pub(super) fn key_of(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}
