//! Passes the records of a server's log to its front ends.

use std::sync::Arc;

use tokio::sync::broadcast::{self, error::RecvError};

use super::record::Record;

/// Creates subscriptions to a logger, without keeping the logger alive.
#[derive(Clone, Debug)]
pub(crate) struct LogFeed {
    pub(crate) server: String,
    pub(crate) subscribers: Option<broadcast::WeakSender<Arc<Record>>>,
}

impl LogFeed {
    pub(crate) fn subscribe(&self) -> LogSubscription {
        let sender = self.subscribers.as_ref().and_then(broadcast::WeakSender::upgrade);
        LogSubscription { server: self.server.clone(), records: sender.map(|it| it.subscribe()) }
    }
}

/// The records that a server logs after the subscription was made.
#[derive(Debug)]
pub struct LogSubscription {
    server: String,
    records: Option<broadcast::Receiver<Arc<Record>>>,
}

impl LogSubscription {
    /// Waits for the next record, and returns `None` when the server has stopped. A subscriber that
    /// falls behind receives [`Record::dropped`] in place of the oldest records. The method is
    /// cancel safe.
    pub async fn next(&mut self) -> Option<Arc<Record>> {
        match self.records.as_mut()?.recv().await {
            Ok(record) => Some(record),
            Err(RecvError::Lagged(count)) => Some(Arc::new(Record::dropped(&self.server, count))),
            Err(RecvError::Closed) => None,
        }
    }
}
