//! The tasks that serve the HTTP/2 streams of one worker. A task that has finished a stream waits
//! for another, because spawning one copies its large future several times.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};

use tokio::task::spawn_local;

use super::http2::{NewStream, serve_stream};

/// The number of tasks that may wait. Each keeps a few kilobytes.
const IDLE_MAX: usize = 256;

#[derive(Default)]
pub(crate) struct StreamTasks {
    idle: RefCell<Vec<Rc<Mailbox>>>,
}

/// The next stream of one task.
#[derive(Default)]
struct Mailbox {
    stream: Cell<Option<NewStream>>,
    waker: Cell<Option<Waker>>,
}

impl StreamTasks {
    /// Passes a stream to an idle task, or to a new one.
    pub(super) fn serve(self: &Rc<Self>, stream: NewStream) {
        let idle = self.idle.borrow_mut().pop();
        let mailbox = idle.unwrap_or_else(|| {
            let mailbox = Rc::<Mailbox>::default();
            spawn_local(Rc::clone(self).run(Rc::clone(&mailbox)));
            mailbox
        });
        mailbox.stream.set(Some(stream));
        mailbox.waker.take().into_iter().for_each(Waker::wake);
    }

    async fn run(self: Rc<Self>, mailbox: Rc<Mailbox>) {
        loop {
            let stream = poll_fn(|context| match mailbox.stream.take() {
                Some(stream) => Poll::Ready(stream),
                None => {
                    mailbox.waker.set(Some(context.waker().clone()));
                    Poll::Pending
                }
            });
            serve_stream(stream.await).await;
            let mut idle = self.idle.borrow_mut();
            if idle.len() == IDLE_MAX {
                return;
            }
            idle.push(Rc::clone(&mailbox));
        }
    }
}
