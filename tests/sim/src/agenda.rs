//! What is going to happen, in the order of its time. What happens at the same time happens in the
//! order in which it was planned, so that a run repeats.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::Add;

use slab::Slab;

/// Microseconds since the world began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Moment(pub(super) u64);

impl Add<u64> for Moment {
    type Output = Moment;

    fn add(self, micros: u64) -> Moment {
        Moment(self.0.saturating_add(micros))
    }
}

pub(super) const MILLISECOND: u64 = 1000;
pub(super) const SECOND: u64 = 1000 * MILLISECOND;

pub(super) struct Agenda<E> {
    /// What is planned, without the events: those are large, and order moves them a lot.
    entries: BinaryHeap<Reverse<Planned>>,
    events: Slab<E>,
    planned: u64,
    now: Moment,
}

/// Ordered by time, and then by number: no two have the same.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Planned {
    at: Moment,
    number: u64,
    /// Its place among the events.
    event: usize,
}

impl<E> Agenda<E> {
    pub(super) fn new() -> Agenda<E> {
        Agenda { entries: BinaryHeap::new(), events: Slab::new(), planned: 0, now: Moment(0) }
    }

    pub(super) fn now(&self) -> Moment {
        self.now
    }

    /// Plans something, not before now.
    pub(super) fn plan(&mut self, at: Moment, event: E) {
        self.planned += 1;
        let event = self.events.insert(event);
        self.entries.push(Reverse(Planned { at: at.max(self.now), number: self.planned, event }));
    }

    /// What happens next; it is now then.
    pub(super) fn take(&mut self) -> Option<E> {
        let Reverse(Planned { at, event, .. }) = self.entries.pop()?;
        self.now = at;
        Some(self.events.remove(event))
    }
}
