//! The pause between two turns of the event loop.
//!
//! The loop waits until something arrives or time has passed. After a stall, because the process
//! was stopped or the disk blocked it, both are true, and the order matters: heartbeats that wait
//! in the sockets must be seen before the election timeout, or every stall would end in an
//! election.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::task::{spawn_local, yield_now};
use tokio::time::{Instant, Sleep, sleep_until};

/// A turn that begins so late was kept from it.
const LATE: Duration = Duration::from_millis(20);

/// How often the sockets are looked at after a stall. Once is enough for what a task takes at one
/// go; a peer may have sent more than that.
const SOCKET_POLLS: u32 = 4;

/// The pauses between the turns of one server.
pub(super) struct LoopTimer {
    /// Something has come.
    wake: Arc<Notify>,
    /// One timer for all pauses, which is mostly put off. A new one would often end before all that
    /// the runtime knew of when it looked at the sockets last, and then it wakes itself: a system
    /// call, and another one to see it.
    timer: Pin<Box<Sleep>>,
}

impl LoopTimer {
    /// Pauses that end early whenever `wake` is notified.
    pub(super) fn new(wake: Arc<Notify>) -> Self {
        Self { wake, timer: Box::pin(sleep_until(Instant::now())) }
    }

    /// Waits for the next turn: until something has come, or until `deadline`. If that is long
    /// over, whatever woke us, all that the sockets hold was read when this returns.
    pub(super) async fn until(&mut self, deadline: Instant) {
        self.timer.as_mut().reset(deadline);
        tokio::select! {
            biased;
            () = self.wake.notified() => {}
            () = self.timer.as_mut() => {}
        }
        if deadline.elapsed() > LATE {
            for _ in 0..SOCKET_POLLS {
                read_sockets().await;
            }
        }
    }
}

/// Has the sockets polled and every task run that has something to read. A task that yields goes on
/// when they were polled, but not behind the tasks that this woke: how many of them run before it
/// is the scheduler's affair. One that is spawned then runs behind all of them.
async fn read_sockets() {
    yield_now().await;
    // It cannot fail, having nothing to do.
    let _ = spawn_local(async {}).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use std::io::Write;
    use std::os::unix::net::UnixStream;
    use std::rc::Rc;
    use tokio::io::AsyncReadExt;
    use tokio::runtime::{Builder, LocalOptions};

    const SOCKETS: u64 = 200;
    const BYTES_EACH: u64 = 100;

    /// Readers of sockets, as the server has them; what they read, in bytes.
    async fn listen() -> (Vec<UnixStream>, Rc<Cell<u64>>) {
        let read = Rc::new(Cell::new(0));
        let (waiting, mut writers) = (Rc::new(Cell::new(0)), Vec::new());
        for _ in 0..SOCKETS {
            let (writer, reader) = UnixStream::pair().unwrap();
            reader.set_nonblocking(true).unwrap();
            let mut reader = tokio::net::UnixStream::from_std(reader).unwrap();
            writers.push(writer);
            let (read, waiting) = (Rc::clone(&read), Rc::clone(&waiting));
            spawn_local(async move {
                waiting.set(waiting.get() + 1);
                // In portions, so that a socket is not empty when its reader has read once.
                let mut buffer = [0; BYTES_EACH as usize / 3];
                while let Ok(count @ 1..) = reader.read(&mut buffer).await {
                    read.set(read.get() + count as u64);
                }
            });
        }
        while waiting.get() < SOCKETS {
            yield_now().await;
        }
        (writers, read)
    }

    fn run(test: impl Future<Output = ()>) {
        let mut runtime = Builder::new_current_thread();
        runtime.enable_all().build_local(LocalOptions::default()).unwrap().block_on(test);
    }

    #[test]
    fn after_a_stall_every_ready_socket_is_read_before_the_next_turn() {
        for wakes_early in [false, true] {
            run(async {
                let (mut writers, read) = listen().await;
                let deadline = Instant::now().checked_sub(2 * LATE).unwrap();
                for writer in &mut writers {
                    writer.write_all(&[1; BYTES_EACH as usize]).unwrap();
                }
                let wake = Arc::new(Notify::new());
                if wakes_early {
                    wake.notify_one();
                }
                LoopTimer::new(wake).until(deadline).await;
                assert_eq!(read.get(), SOCKETS * BYTES_EACH);
            });
        }
    }

    #[test]
    fn a_turn_that_something_came_for_in_time_begins_at_once() {
        run(async {
            let wake = Arc::new(Notify::new());
            wake.notify_one();
            let mut timer = LoopTimer::new(wake);
            let mut waits = std::pin::pin!(timer.until(Instant::now() + LATE * 1000));
            let polled = std::future::poll_fn(|context| {
                std::task::Poll::Ready(waits.as_mut().poll(context).is_ready())
            });
            assert!(polled.await);
        });
    }
}
