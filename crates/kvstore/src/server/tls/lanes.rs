//! Runs the cryptography of handshakes on helper threads, a few steps at a time, so that it cannot
//! delay heartbeats. Peers and clients wait in separate queues. Any connection can claim to be a
//! peer, so in each queue the remote addresses take turns.
//!
//! A handshake that has begun does not wait behind new ones. When thousands of clients reconnect at
//! once, each would otherwise time out before its second step, and none would ever finish.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Weak};

use tokio::runtime::{Builder, Runtime};
use tokio::sync::Semaphore;

use super::credentials::Purpose;

/// The most threads that work for clients.
const CLIENT_THREADS_MAX: usize = 4;
/// The steps that one address may have running or ready, per thread. With only one, a thread would
/// be idle until the event loop's next turn after every step.
const STEPS_PER_THREAD: usize = 16;
/// How many times as many later steps may be ready. A handshake can have several of them.
const LATER_STEPS_FACTOR: usize = 4;

#[derive(Debug)]
pub(super) struct Lanes {
    clients: Lane,
    peers: Lane,
    /// Reads and checks the files, so that a revocation does not wait for handshakes.
    pub(super) reloads: Lane,
}

#[derive(Debug)]
pub(super) struct Lane {
    /// Only its pool of threads is used. The server's other helper threads have a low priority, at
    /// which handshakes would time out on a busy machine. It is `None` while the lane is dropped.
    pool: Option<Runtime>,
    first_steps: Queue,
    later_steps: Queue,
}

#[derive(Debug)]
struct Queue {
    /// The steps that one address may have running or ready.
    places: usize,
    running: Arc<Semaphore>,
    /// Limits the places that one address has in the queue for `running`.
    queued: RefCell<BTreeMap<IpAddr, Weak<Semaphore>>>,
}

impl Lanes {
    pub(super) fn new() -> io::Result<Lanes> {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let clients = Lane::new((cores / 2).clamp(1, CLIENT_THREADS_MAX))?;
        Ok(Lanes { clients, peers: Lane::new(1)?, reloads: Lane::new(1)? })
    }

    pub(super) fn of(&self, purpose: Purpose) -> &Lane {
        match purpose {
            Purpose::Peer | Purpose::Dial => &self.peers,
            Purpose::Client | Purpose::Http | Purpose::Metrics | Purpose::PeerHttp => &self.clients,
        }
    }
}

impl Lane {
    fn new(threads: usize) -> io::Result<Lane> {
        let mut pool = Builder::new_current_thread();
        let pool = Some(pool.thread_name("kvctl-tls").max_blocking_threads(threads).build()?);
        let places = threads * STEPS_PER_THREAD;
        let [first_steps, later_steps] = [places, LATER_STEPS_FACTOR * places].map(Queue::new);
        Ok(Lane { pool, first_steps, later_steps })
    }

    /// Runs the first step of a handshake with `remote`.
    pub(super) async fn begin<T: Send + 'static>(
        &self,
        remote: IpAddr,
        step: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        self.run_in(&self.first_steps, remote, step).await
    }

    /// Runs a later step.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        remote: IpAddr,
        step: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        self.run_in(&self.later_steps, remote, step).await
    }

    async fn run_in<T: Send + 'static>(
        &self,
        queue: &Queue,
        remote: IpAddr,
        step: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let place = queue.places_of(remote).acquire_owned().await.map_err(io::Error::other)?;
        let turn = Arc::clone(&queue.running).acquire_owned().await.map_err(io::Error::other)?;
        let step = move || {
            // The step holds the permits, because it runs on if its handshake is abandoned.
            let _permits = (turn, place);
            step()
        };
        self.spawn(step).await
    }

    /// Runs `step` on a thread of this lane, without waiting for a turn.
    pub(super) async fn spawn<T: Send + 'static>(
        &self,
        step: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let pool = self.pool.as_ref().ok_or(io::ErrorKind::Interrupted)?;
        pool.spawn_blocking(step).await.map_err(io::Error::other)
    }
}

impl Queue {
    fn new(places: usize) -> Queue {
        Queue { places, running: Arc::new(Semaphore::new(2 * places)), queued: RefCell::default() }
    }

    fn places_of(&self, remote: IpAddr) -> Arc<Semaphore> {
        let mut queued = self.queued.borrow_mut();
        if let Some(places) = queued.get(&remote).and_then(Weak::upgrade) {
            return places;
        }
        if queued.len().is_multiple_of(64) {
            queued.retain(|_, places| places.strong_count() > 0);
        }
        let places = Arc::new(Semaphore::new(self.places));
        queued.insert(remote, Arc::downgrade(&places));
        places
    }
}

impl Drop for Lane {
    /// The event loop drops the lane, and must not wait for its threads.
    fn drop(&mut self) {
        self.pool.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
    use std::task::{Context, Waker};

    use super::*;

    #[tokio::test]
    async fn a_handshake_that_has_begun_does_not_wait_for_the_new_ones() {
        let (lane, remote) = (Lane::new(1).unwrap(), IpAddr::from([127, 0, 0, 1]));
        let begun = Arc::new(AtomicUsize::new(0));
        let begin = |_| {
            let begun = Arc::clone(&begun);
            let step = lane.begin(remote, move || begun.fetch_add(1, SeqCst));
            let mut waiting = Box::pin(tokio::task::unconstrained(step));
            let _ = waiting.as_mut().poll(&mut Context::from_waker(Waker::noop()));
            waiting
        };
        // The thread is busy until all new handshakes wait.
        let (release, released) = std::sync::mpsc::channel::<()>();
        let mut busy = Box::pin(lane.spawn(move || released.recv()));
        let _ = busy.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        let _new = Vec::from_iter((0..1000).map(begin));
        drop(release);
        let later = lane.run(remote, move || begun.load(SeqCst));
        let before = tokio::time::timeout(std::time::Duration::from_secs(60), later).await;
        assert_eq!(before.unwrap().unwrap(), STEPS_PER_THREAD);
    }
}
