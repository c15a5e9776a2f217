//! A queue that serves users in turn by cost, and within a user its connections.
//!
//! Each level is self-clocked fair queueing (Golestani, 1994): an item gets the virtual time at
//! which its flow would have finished it, and the earliest item goes first. A flow that has used
//! less than its share starts with a small credit, so its next small item passes all that wait.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};
use std::sync::Arc;

/// The most that a flow can save by being idle.
const CREDIT: u64 = 32 << 10;

/// Who has queued an item. The name of the user is empty for an anonymous client.
#[derive(Clone, Debug)]
pub(super) struct Owner {
    pub(super) user: Arc<str>,
    pub(super) connection: u32,
}

/// The item that would be served next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Front {
    pub(super) cost: u64,
    /// Whether its user or its connection has enough credit for it.
    pub(super) is_light: bool,
}

#[derive(Debug)]
pub(in crate::service) struct FairQueue<T> {
    users: Level<Arc<str>, Level<u32, Items<T>>>,
}

/// The items of one connection with their costs, oldest first.
#[derive(Debug)]
struct Items<T> {
    items: VecDeque<(u64, T)>,
    cost: u64,
}

/// The flows that share one turn.
///
/// Invariant: `ready` has exactly the flows with items, each under its `finish`, and `cost` is
/// the sum over all flows.
#[derive(Debug)]
struct Level<K, Q> {
    clock: u64,
    flows: BTreeMap<K, Flow<Q>>,
    ready: BTreeSet<(u64, K)>,
    cost: u64,
}

#[derive(Debug, Default)]
struct Flow<Q> {
    /// The virtual time at which its last item has finished.
    start: u64,
    /// The same for its next item, if it has one.
    finish: Option<u64>,
    queue: Q,
}

trait Queue: Default {
    fn front(&self) -> Option<Front>;
    fn cost(&self) -> u64;
}

impl<T> Default for Items<T> {
    fn default() -> Self {
        Items { items: VecDeque::new(), cost: 0 }
    }
}

impl<T> Queue for Items<T> {
    fn front(&self) -> Option<Front> {
        self.items.front().map(|(cost, _)| Front { cost: *cost, is_light: false })
    }

    fn cost(&self) -> u64 {
        self.cost
    }
}

impl<T> Items<T> {
    fn take(&mut self, end: impl FnOnce(&mut VecDeque<(u64, T)>) -> Option<(u64, T)>) -> Option<T> {
        let (cost, item) = end(&mut self.items)?;
        self.cost -= cost;
        Some(item)
    }
}

impl<K, Q> Default for Level<K, Q> {
    fn default() -> Self {
        Level { clock: CREDIT, flows: BTreeMap::new(), ready: BTreeSet::new(), cost: 0 }
    }
}

impl<K: Ord + Clone, Q: Queue> Queue for Level<K, Q> {
    fn front(&self) -> Option<Front> {
        let (finish, key) = self.ready.first()?;
        let Front { cost, is_light } = self.flows.get(key)?.queue.front()?;
        Some(Front { cost, is_light: is_light || *finish < self.clock && cost < CREDIT })
    }

    fn cost(&self) -> u64 {
        self.cost
    }
}

impl<K: Ord + Clone, Q: Queue> Level<K, Q> {
    /// Changes the queue of a flow, and charges the flow with `served`.
    fn change<U>(&mut self, key: &K, served: u64, change: impl FnOnce(&mut Q) -> U) -> U {
        let flow = self.flows.entry(key.clone()).or_default();
        let cost_before = flow.queue.cost();
        let result = change(&mut flow.queue);
        self.cost = self.cost - cost_before + flow.queue.cost();
        flow.start = match flow.finish {
            Some(_) => flow.start + served,
            None => flow.start.max(self.clock - CREDIT),
        };
        let finish = flow.queue.front().map(|front| flow.start + front.cost);
        if finish != flow.finish {
            flow.finish.inspect(|old| _ = self.ready.remove(&(*old, key.clone())));
            self.ready.extend(finish.map(|new| (new, key.clone())));
            flow.finish = finish;
        }
        result
    }

    /// Lets `take` remove the front item of the flow whose turn it is.
    fn serve<U>(&mut self, take: impl FnOnce(&mut Q) -> Option<U>) -> Option<U> {
        let ((finish, key), Front { cost, .. }) = (self.ready.first()?.clone(), self.front()?);
        // If items with credit did not advance the clock, a series of new flows could starve the
        // others. It advances at half their speed, so that a flow uses its credit up.
        self.clock = match finish < self.clock {
            true => self.clock + cost.min(CREDIT / 2).div_ceil(2 * self.ready.len() as u64),
            false => finish,
        };
        self.change(&key, cost, take)
    }

    /// Changes every queue, and forgets the idle flows that have their full credit.
    fn change_all(&mut self, mut change: impl FnMut(&mut Q)) {
        for key in Vec::from_iter(self.flows.keys().cloned()) {
            self.change(&key, 0, &mut change);
        }
        self.flows.retain(|_, flow| flow.finish.is_some() || flow.start > self.clock - CREDIT);
    }
}

impl<T> FairQueue<T> {
    pub(super) fn new() -> FairQueue<T> {
        FairQueue { users: Level::default() }
    }

    /// The total cost of the items.
    #[inline]
    pub(super) fn cost(&self) -> u64 {
        self.users.cost
    }

    /// Adds an item whose cost is above zero.
    pub(super) fn push(&mut self, Owner { user, connection }: Owner, cost: u64, item: T) {
        self.users.change(&user, 0, |connections| {
            connections.change(&connection, 0, |queue| {
                queue.items.push_back((cost, item));
                queue.cost += cost;
            });
        });
    }

    pub(super) fn front(&self) -> Option<Front> {
        self.users.front()
    }

    pub(super) fn pop(&mut self) -> Option<T> {
        self.users.serve(|connections| connections.serve(|queue| queue.take(VecDeque::pop_front)))
    }

    pub(in crate::service) fn iter(&self) -> impl Iterator<Item = &T> {
        let connections = self.users.flows.values().flat_map(|user| user.queue.flows.values());
        connections.flat_map(|flow| flow.queue.items.iter().map(|(_, item)| item))
    }

    /// Removes the items for which `has_ended` returns true. If no item remains, it also forgets
    /// what the flows have used.
    pub(in crate::service) fn extract(
        &mut self,
        mut has_ended: impl FnMut(&mut T) -> bool,
    ) -> Vec<T> {
        let mut ended = Vec::new();
        self.users.change_all(|connections| {
            connections.change_all(|queue| {
                let mut items = Vec::from(std::mem::take(&mut queue.items));
                for (cost, item) in items.extract_if(.., |(_, item)| has_ended(item)) {
                    queue.cost -= cost;
                    ended.push(item);
                }
                queue.items = items.into();
            });
        });
        if self.cost() == 0 {
            self.users = Level::default();
        }
        ended
    }

    /// Removes the newest items of the heaviest connections of the heaviest users, until the total
    /// cost is at most `cost_max`.
    pub(super) fn shed(&mut self, cost_max: u64) -> Vec<T> {
        let mut shed = Vec::new();
        let mut users = heaviest_first(&self.users);
        while self.cost() > cost_max
            && let Some((cost, Reverse(user))) = users.pop()
        {
            // Another user may be the heaviest soon, so one step takes only a part.
            let target = cost - (self.cost() - cost_max).min(cost.div_ceil(8));
            let left = self.users.change(&user, 0, |level| {
                let mut connections = heaviest_first(level);
                while level.cost > target
                    && let Some((_, Reverse(connection))) = connections.pop()
                {
                    let left = level.change(&connection, 0, |queue| {
                        shed.extend(queue.take(VecDeque::pop_back));
                        queue.cost
                    });
                    connections.extend((left > 0).then_some((left, Reverse(connection))));
                }
                level.cost
            });
            users.extend((left > 0).then_some((left, Reverse(user))));
        }
        shed
    }
}

fn heaviest_first<K: Ord + Clone, Q: Queue>(level: &Level<K, Q>) -> BinaryHeap<(u64, Reverse<K>)> {
    let flows = level.flows.iter().filter(|(_, flow)| flow.finish.is_some());
    flows.map(|(key, flow)| (flow.queue.cost(), Reverse(key.clone()))).collect()
}
