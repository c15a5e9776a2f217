//! One worker: the front ends of one thread, with their watch hub.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_local;
use tokio::time::sleep;

use super::handle::Handle;
use super::http::{HttpConnection, HttpFrontEnd};
use super::limits::{MemoryBudget, Permits};
use super::native::{Native, NewClient};
use super::queue::{Recipient, ServiceResult};
use super::watch::hub::WatchHub;
use super::watch::poll::Subscription;
use crate::transport::buffered_socket::DetachedSocket;

/// How often a worker that is shutting down checks whether its clients have all their responses.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// What the event loop sends to an I/O thread. The queue needs no limit of its own: each response
/// belongs to a request that is within a limit, and each client holds a permit.
#[derive(Debug)]
pub(super) enum Mail {
    Responses(Vec<(Recipient, ServiceResult)>),
    Client(Box<NewClient<DetachedSocket>>),
    Http(Box<HttpConnection>),
    /// The worker is to signal when its clients have all their responses.
    Drain(oneshot::Sender<()>),
}

/// Everything that a worker starts with. It can be sent to the worker's thread.
#[derive(Debug)]
pub(super) struct WorkerParts {
    pub(super) handle: Handle,
    pub(super) subscriptions: mpsc::Receiver<Subscription>,
    pub(super) memory_bytes_max: u64,
    pub(super) snapshot_downloads: Permits,
    pub(super) heartbeat: Duration,
    pub(super) http: Option<Arc<dyn HttpFrontEnd>>,
}

#[derive(Clone)]
pub(super) struct Worker {
    pub(super) native: Rc<Native>,
    http: Option<Rc<dyn Fn(HttpConnection)>>,
}

impl Worker {
    /// Starts a worker on the current thread.
    pub(super) fn start(parts: WorkerParts) -> Worker {
        let WorkerParts {
            handle,
            subscriptions,
            memory_bytes_max,
            snapshot_downloads,
            heartbeat,
            http,
        } = parts;
        let http = http.map(|http| Rc::from(http.start_worker(handle.clone())));
        let budget = Rc::new(MemoryBudget::new(memory_bytes_max));
        let hub = Rc::new(WatchHub::new(handle.clone()));
        spawn_local(Rc::clone(&hub).accept(subscriptions, Rc::clone(&budget)));
        let native = Native::new(handle, Rc::clone(&hub), budget, snapshot_downloads, heartbeat);
        let clients = Rc::clone(&native.clients);
        spawn_local(async move { hub.run(|| clients.flush()).await });
        Worker { native: Rc::new(native), http }
    }

    pub(super) fn serve_http(&self, connection: HttpConnection) {
        if let Some(serve) = &self.http {
            serve(connection);
        }
    }

    #[inline(always)]
    pub(super) fn deliver(&self, target: Recipient, outcome: ServiceResult) {
        match target {
            Recipient::Native(key) => self.native.on_response(key, outcome),
            // The task may have been cancelled.
            Recipient::Task(sender) => drop(sender.send(outcome)),
        }
    }

    /// Writes the responses of a batch, with one system call per connection.
    pub(super) fn end_batch(&self) {
        self.native.end_batch();
    }

    /// Waits until every client has all its responses.
    pub(super) async fn drain(self) {
        while !self.native.clients.is_idle() {
            sleep(DRAIN_POLL_INTERVAL).await;
        }
    }

    /// Runs an I/O thread until the event loop drops its sender.
    pub(super) async fn read_mail(self, mut mailbox: mpsc::UnboundedReceiver<Mail>) {
        while let Some(mail) = mailbox.recv().await {
            match mail {
                Mail::Responses(batch) => {
                    batch.into_iter().for_each(|(target, outcome)| self.deliver(target, outcome));
                    self.end_batch();
                }
                Mail::Client(client) => {
                    // If the socket cannot be registered, the client sees it close and reconnects.
                    if let Ok(client) = client.try_map(DetachedSocket::attach) {
                        self.native.serve(client);
                    }
                }
                Mail::Http(connection) => self.serve_http(*connection),
                Mail::Drain(done) => {
                    let drained = self.clone().drain();
                    spawn_local(async move {
                        drained.await;
                        let _ = done.send(());
                    });
                }
            }
        }
    }
}
