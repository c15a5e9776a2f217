//! The order of the queue, and the window on a modelled cluster.

use std::collections::VecDeque;
use std::time::Duration;

use proptest::collection::vec;
use proptest::prelude::*;

use super::fair_queue::{FairQueue, Owner};
use super::window::Window;

const SMALL: u64 = 400;
const LARGE: u64 = 200_000;

/// An item is its user and its connection.
type Queue = FairQueue<(&'static str, u32)>;

fn push(queue: &mut Queue, (user, connection): (&'static str, u32), cost: u64) {
    queue.push(Owner { user: user.into(), connection }, cost, (user, connection));
}

/// Serves items, and queues another one for each, as clients in a closed loop do.
fn run(queue: &mut Queue, count: usize) -> Vec<((&'static str, u32), u64)> {
    let serve = |_| {
        let (cost, item) = (queue.front().unwrap().cost, queue.pop().unwrap());
        push(queue, item, cost);
        (item, cost)
    };
    (0..count).map(serve).collect()
}

#[test]
fn a_light_client_passes_a_flood_of_its_own_or_another_user() {
    for (user, cost) in [("", LARGE), ("other", LARGE), ("other", SMALL), ("", SMALL)] {
        let mut queue = Queue::new();
        (0..1024).for_each(|number| push(&mut queue, (user, 1 + number % 16), cost));
        run(&mut queue, 5000);
        for _ in 0..100 {
            push(&mut queue, ("", 0), SMALL);
            assert!(queue.front().unwrap().is_light);
            assert_eq!(queue.pop(), Some(("", 0)));
            run(&mut queue, 101);
        }
    }
}

#[test]
fn users_get_equal_bytes_however_many_connections_they_have() {
    let mut queue = Queue::new();
    (0..200).for_each(|connection| push(&mut queue, ("many", connection), 10 * SMALL));
    (0..2).for_each(|_| push(&mut queue, ("one", 999), SMALL));
    let served = run(&mut queue, 50_000);
    let bytes = |user| served.iter().filter(|it| it.0.0 == user).map(|it| it.1).sum::<u64>();
    assert!(bytes("many").abs_diff(bytes("one")) < bytes("one") / 100);
}

#[test]
fn new_connections_do_not_starve_an_old_one() {
    let mut queue = Queue::new();
    push(&mut queue, ("", 0), LARGE);
    let is_served = (1..2000).any(|connection| {
        push(&mut queue, ("", connection), SMALL);
        queue.pop() == Some(("", 0))
    });
    assert!(is_served);
}

#[test]
fn the_heaviest_client_is_refused_first() {
    let mut queue = Queue::new();
    (0..100).for_each(|_| push(&mut queue, ("flood", 1), LARGE));
    (0..10).for_each(|_| push(&mut queue, ("flood", 2), LARGE));
    (0..20).for_each(|_| push(&mut queue, ("other", 3), LARGE));
    assert_eq!(queue.shed(80 * LARGE), [("flood", 1); 50]);
}

proptest! {
    #[test]
    fn every_item_leaves_once_and_a_connection_keeps_its_order(
        steps in vec((0..8_u8, 0..6_u32, 1..100_000_u64), 0..200),
    ) {
        let (mut queue, mut served, mut others) = (FairQueue::new(), Vec::new(), Vec::new());
        let mut count = 0;
        for (step, connection, cost) in steps {
            match step {
                0 | 1 => served.extend(queue.pop()),
                2 => others.extend(queue.shed(cost * 4)),
                3 => others.extend(queue.extract(|(_, _, own)| *own % 5 == cost % 5)),
                _ => {
                    let owner = Owner { user: (connection % 2).to_string().into(), connection };
                    queue.push(owner, cost, (connection, count, cost));
                    count += 1;
                }
            }
            prop_assert_eq!(queue.cost(), queue.iter().map(|item| item.2).sum::<u64>());
        }
        served.extend(std::iter::from_fn(|| queue.pop()));
        for connection in 0..6 {
            prop_assert!(served.iter().filter(|item| item.0 == connection).is_sorted());
        }
        let mut numbers = Vec::from_iter(served.iter().chain(&others).map(|item| item.1));
        numbers.sort_unstable();
        prop_assert_eq!(numbers, Vec::from_iter(0..count));
    }
}

/// Floods a cluster that has this latency in ms, and then this rate in bytes per ms. Returns the
/// last latency, and the share of the rate that was used.
fn flood(window: &mut Window, now: &mut Duration, (base, rate): (u64, u64)) -> (u64, f64) {
    let mut last = (0, 0.0);
    for _ in 0..200 {
        let bytes = window.bytes();
        window.on_admitted(bytes);
        window.update(*now, bytes);
        let took_us = (1000 * base).max(1000 * bytes / rate);
        *now += Duration::from_micros(took_us);
        window.update(*now, 0);
        last = (took_us / 1000, 1000.0 * bytes as f64 / (took_us * rate) as f64);
    }
    last
}

/// Callers in a closed loop, whose writes complete in many small groups.
#[test]
fn the_window_grows_to_what_a_long_link_holds() {
    const LATENCY_MS: u64 = 100;
    let (mut window, mut ends) = (Window::new(1 << 20..=32 << 20), VecDeque::new());
    for ms in 0..12 * LATENCY_MS {
        let now = Duration::from_millis(ms);
        ends.retain(|end| *end > ms);
        window.update(now, ends.len() as u64 * LARGE);
        while ends.len() < 64.min(1 + ms as usize) && ends.len() as u64 * LARGE < window.bytes() {
            window.on_admitted(LARGE);
            ends.push_back(ends.back().map_or(0, |last| last + 1).max(ms + LATENCY_MS));
        }
        window.update(now, ends.len() as u64 * LARGE);
    }
    assert_eq!(ends.len(), 64, "{window:?}");
}

#[test]
fn the_window_keeps_the_cluster_busy_and_the_latency_low() {
    let (mut window, mut now) = (Window::new(1 << 20..=32 << 20), Duration::ZERO);
    for (base, rate) in [(1, 300_000), (100, 100_000), (1, 1_000_000), (1, 50_000), (30, 200_000)] {
        // Between floods, single writes show the base latency.
        window.on_admitted(SMALL);
        window.update(now, SMALL);
        now += Duration::from_millis(base);
        window.update(now, 0);
        let (latency, share) = flood(&mut window, &mut now, (base, rate));
        assert!(latency <= 30 + 2 * base && share > 0.95, "{base} {rate}: {latency} {share}");
    }
}
