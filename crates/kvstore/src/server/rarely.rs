//! Polls a future only when its own waker was called.
//!
//! The event loop shares its task with futures that wait for a signal or a fatal error. Without
//! this they would be polled before every turn.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

struct FlaggingWaker {
    was_woken: AtomicBool,
    task: Waker,
}

impl Wake for FlaggingWaker {
    fn wake(self: Arc<Self>) {
        self.was_woken.store(true, Ordering::Release);
        self.task.wake_by_ref();
    }
}

/// Runs `future`. The result must be awaited by one task from start to end.
pub(super) async fn rarely_ready<F: Future>(future: F) -> F::Output {
    let task = poll_fn(|context| Poll::Ready(context.waker().clone())).await;
    let flag = Arc::new(FlaggingWaker { was_woken: AtomicBool::new(true), task });
    let (waker, mut future) = (Waker::from(Arc::clone(&flag)), pin!(future));
    poll_fn(|_| match flag.was_woken.swap(false, Ordering::Acquire) {
        true => future.as_mut().poll(&mut Context::from_waker(&waker)),
        false => Poll::Pending,
    })
    .await
}
