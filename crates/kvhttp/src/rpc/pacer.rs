//! Spreads the decoding and encoding of large messages over the turns of a worker. If every task
//! only yielded, all of them would still run between two heartbeats.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;

use tokio::sync::oneshot;
use tokio::task::{spawn_local, yield_now};

/// The bytes that a worker processes before its other work gets a turn.
pub(super) const BYTES_PER_TURN: usize = 1 << 20;

/// Smaller messages are limited only by the number of tasks that run in a turn.
const PACED_BYTES_MIN: usize = 4 << 10;

#[derive(Debug, Default)]
pub(crate) struct Pacer {
    /// The bytes processed since the last pause.
    spent: Cell<usize>,
    /// A task empties this queue. The waiting futures cannot pass the turn on themselves, because a
    /// stream may stop polling one of them.
    waiting: RefCell<VecDeque<(usize, oneshot::Sender<()>)>>,
}

impl Pacer {
    /// Accounts for work on `bytes` bytes, and waits for a later turn if this one has had enough.
    pub(crate) async fn pace(self: &Rc<Self>, bytes: usize) {
        if bytes < PACED_BYTES_MIN {
            return;
        }
        let is_first = self.waiting.borrow().is_empty();
        if is_first && self.spent.get() + bytes < BYTES_PER_TURN {
            return self.spent.set(self.spent.get() + bytes);
        }
        let (sender, turn) = oneshot::channel();
        self.waiting.borrow_mut().push_back((bytes, sender));
        if is_first {
            spawn_local(Rc::clone(self).grant_turns());
        }
        let _ = turn.await;
    }

    async fn grant_turns(self: Rc<Self>) {
        while !self.waiting.borrow().is_empty() {
            yield_now().await;
            self.spent.set(0);
            while self.spent.get() < BYTES_PER_TURN
                && let Some((bytes, sender)) = self.waiting.borrow_mut().pop_front()
            {
                self.spent.set(self.spent.get() + bytes);
                let _ = sender.send(());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;
    use tokio::task::LocalSet;

    use super::*;

    #[tokio::test]
    async fn large_work_gets_one_turn_each_and_an_unpolled_waiter_blocks_no_other() {
        let test = async {
            let (pacer, done) = (Rc::new(Pacer::default()), Rc::new(Cell::new(0)));
            let mut unpolled = pin!(pacer.pace(BYTES_PER_TURN));
            assert!(unpolled.as_mut().now_or_never().is_none());
            for _ in 0..20 {
                let (pacer, done) = (Rc::clone(&pacer), Rc::clone(&done));
                spawn_local(async move {
                    pacer.pace(BYTES_PER_TURN).await;
                    done.set(done.get() + 1);
                });
            }
            for _ in 0..100 {
                let before = done.get();
                yield_now().await;
                assert!(done.get() - before <= 2, "{} in one turn", done.get() - before);
            }
            assert_eq!(done.get(), 20);
        };
        LocalSet::new().run_until(test).await;
    }
}
