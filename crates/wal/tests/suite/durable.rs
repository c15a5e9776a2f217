//! Durable appends, blocking and asynchronous: an index is returned only for a durable entry.

use std::pin::pin;
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::thread;
use std::time::{Duration, Instant};

use wal::sim_disk::{Fault, OperationKind, SimDisk};
use wal::{Append, AppendError, AppendFuture, Committer, Entry, Position, Wal, WriteError};

use crate::grouping::{after_a_power_cut, gated_log};
use crate::harness::options;

pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

struct Signal(Sender<()>);

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        let _ = self.0.send(());
    }
}

/// Polls again only after a wake-up, so a lost wake-up fails the test.
fn block_on<T>(future: impl Future<Output = T>) -> T {
    let (sender, woken) = channel();
    let waker = Waker::from(Arc::new(Signal(sender)));
    let mut future = pin!(future);
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => woken.recv_timeout(PATIENCE).unwrap(),
        }
    }
}

fn is_pending(future: &mut AppendFuture) -> bool {
    pin!(future).poll(&mut Context::from_waker(Waker::noop())).is_pending()
}

#[test]
fn each_returned_index_names_its_payload_after_a_power_cut() {
    for (writers, is_observed) in [(1, false), (2, false), (9, false), (9, true)] {
        let medium = SimDisk::new();
        let wal = Wal::create(medium.disk(), options(4096)).unwrap();
        let log = if is_observed { Committer::start(wal, drop) } else { Committer::new(wal) };
        let (log, acknowledged) = (&log.unwrap(), &Mutex::new(Vec::new()));
        thread::scope(|scope| {
            for writer in 0..writers {
                scope.spawn(move || {
                    for number in 0..90 {
                        let payload = format!("{writer} {number:0$}", number * 10);
                        let index = match (writer + number) % 3 {
                            0 => block_on(log.append_durable_async(payload.clone())),
                            _ => log.append_durable(payload.clone()),
                        };
                        acknowledged.lock().unwrap().push((index.unwrap(), payload));
                    }
                });
            }
        });
        let wal = after_a_power_cut(&medium);
        assert_eq!(wal.last().index, writers as u64 * 90);
        for (index, payload) in acknowledged.lock().unwrap().iter() {
            assert_eq!(wal.read(*index, *index, 0).unwrap()[0].payload(), payload);
        }
    }
}

/// The first append usually finds the committing thread idle, and then syncs on its own thread.
#[test]
fn what_arrives_during_the_sync_of_a_blocking_append_is_committed_next() {
    let (_, gate, wal) = gated_log();
    let log = Committer::new(wal).unwrap();
    let mut entries = log.reader().entries();
    for round in 0..40 {
        gate.close();
        thread::scope(|scope| {
            scope.spawn(|| log.append_durable("first").unwrap());
            gate.is_reached();
            let future = (round % 2 == 0).then(|| log.append_durable_async("second"));
            if future.is_none() {
                let second = |last: Position| vec![Entry::new(last.index + 1, 0, 0, "second")];
                let _ =
                    log.append(|it| Append { entries: second(it), ..Append::default() }).unwrap();
            }
            assert!(entries.next().is_none(), "an entry is visible before its sync");
            gate.open();
            for payload in ["first", "second"] {
                assert_eq!(
                    entries.wait_next_timeout(PATIENCE).unwrap().unwrap().payload(),
                    payload
                );
            }
            assert!(future.is_none_or(|future| block_on(future).unwrap() == 2 * round + 2));
        });
    }
}

#[test]
fn an_observer_is_told_of_every_durable_append() {
    let (sender, told) = channel();
    let wal = Wal::create(SimDisk::new().disk(), options(4096)).unwrap();
    let log = Committer::start(wal, move |outcome| sender.send(outcome).unwrap()).unwrap();
    for index in 1..=50 {
        assert_eq!(log.append_durable("job").unwrap(), index);
        assert_eq!(told.recv_timeout(PATIENCE).unwrap().unwrap().0, index);
    }
}

#[test]
fn a_future_does_not_block_on_a_sync_a_full_batch_or_the_writers_lock() {
    let (medium, gate, wal) = gated_log();
    let log = Committer::new(wal).unwrap();
    gate.close();
    let mut futures = vec![log.append_durable_async("first")];
    gate.is_reached();
    // Together they fill many batches and segments.
    log.with(|_| {
        futures.extend((0..40).map(|_| log.append_durable_async(vec![7; 10_000])));
        assert!(futures.iter_mut().all(is_pending));
    });
    assert_eq!(after_a_power_cut(&medium).last().index, 0);
    gate.open();
    for (index, future) in (1..).zip(futures) {
        assert_eq!(block_on(future).unwrap(), index, "indexes follow the order of the calls");
        assert!(after_a_power_cut(&medium).last().index >= index);
    }
}

#[test]
fn dropping_a_future_withdraws_a_queued_append_but_not_a_staged_one() {
    let (_, gate, wal) = gated_log();
    let log = Committer::new(wal).unwrap();
    gate.close();
    let staged = log.append_durable_async("staged");
    gate.is_reached();
    let (queued, kept) = (log.append_durable_async("queued"), log.append_durable_async("kept"));
    drop((staged, queued));
    gate.open();
    assert_eq!(block_on(kept).unwrap(), 2);
    let payloads = log.reader().entries().map(|entry| entry.unwrap().into_payload());
    assert_eq!(payloads.collect::<Vec<_>>(), ["staged", "kept"]);
}

#[test]
fn stopping_completes_the_queued_futures_and_an_oversized_one_fails_alone() {
    let log = Committer::new(Wal::create(SimDisk::new().disk(), options(4096)).unwrap()).unwrap();
    let oversized = log.append_durable_async(vec![0; 5000]);
    let futures: Vec<_> = (0..100).map(|_| log.append_durable_async(vec![0; 900])).collect();
    assert_eq!(log.stop().unwrap().durable().index, 100);
    let indexes = futures.into_iter().map(|future| block_on(future).unwrap());
    assert!(indexes.eq(1..=100));
    let Err(WriteError::Rejected { source, .. }) = block_on(oversized) else { panic!() };
    assert!(matches!(source, AppendError::RecordTooLarge { .. }));
}

#[test]
fn a_failed_sync_fails_the_append_in_flight_and_rejects_all_later_ones() {
    for is_blocking in [true, false] {
        let (medium, gate, wal) = gated_log();
        let log = Committer::new(wal).unwrap();
        log.append_durable("durable").unwrap();
        medium.inject(0, Some(OperationKind::SyncData), Fault::EIO);
        gate.close();
        thread::scope(|scope| {
            let in_flight = scope.spawn(|| match is_blocking {
                true => log.append_durable("in flight"),
                false => block_on(log.append_durable_async("in flight")),
            });
            gate.is_reached();
            let queued = log.append_durable_async("queued");
            gate.open();
            assert!(matches!(in_flight.join().unwrap(), Err(WriteError::Unconfirmed { .. })));
            assert!(block_on(queued).unwrap_err().to_string().contains("poisoned"));
        });
        for late in [log.append_durable("late"), block_on(log.append_durable_async("late"))] {
            let Err(WriteError::Rejected { source, .. }) = late else { panic!("{late:?}") };
            assert!(matches!(source, AppendError::Poisoned(_)));
        }
    }
}

#[test]
fn a_waker_that_panics_does_not_affect_other_futures() {
    struct Broken;
    impl Wake for Broken {
        fn wake(self: Arc<Self>) {
            panic!("the executor has ended");
        }
    }
    let (_, gate, wal) = gated_log();
    let log = Committer::new(wal).unwrap();
    gate.close();
    let (mut first, second) = (log.append_durable_async("1"), log.append_durable_async("2"));
    let waker = Waker::from(Arc::new(Broken));
    assert!(pin!(&mut first).poll(&mut Context::from_waker(&waker)).is_pending());
    gate.open();
    assert_eq!((block_on(second).unwrap(), log.append_durable("3").unwrap()), (2, 3));
}

#[test]
fn a_waker_may_drop_the_committer() {
    struct Task {
        _log: Committer,
    }
    impl Wake for Task {
        fn wake(self: Arc<Self>) {
            drop(self);
        }
    }
    let (_, gate, wal) = gated_log();
    let log = Committer::new(wal).unwrap();
    gate.close();
    let mut entries = log.reader().entries_from(2);
    let mut future = log.append_durable_async("job");
    let waker = Waker::from(Arc::new(Task { _log: log }));
    assert!(pin!(&mut future).poll(&mut Context::from_waker(&waker)).is_pending());
    drop(waker);
    gate.open();
    assert!(entries.wait_next_timeout(PATIENCE).unwrap_err().to_string().contains("closed"));
    assert_eq!(block_on(future).unwrap(), 1);
}

#[test]
fn a_queue_that_drops_its_finished_entries_frees_their_segments() {
    let medium = SimDisk::new();
    let log = Committer::new(Wal::create(medium.disk(), options(4096)).unwrap()).unwrap();
    for index in 1..=200 {
        assert_eq!(log.append_durable(vec![0; 500]).unwrap(), index);
        log.drop_prefix_durable(index).unwrap();
    }
    assert_eq!(after_a_power_cut(&medium).log_start().index, 200);
    let deadline = Instant::now() + PATIENCE;
    while medium.used() > 3 * 4096 {
        assert!(Instant::now() < deadline, "{:?} remain", medium.files());
        thread::sleep(Duration::from_millis(1));
    }
}
