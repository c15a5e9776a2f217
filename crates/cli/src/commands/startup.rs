//! The log and the service manager, for work that precedes the start of a server.

use std::sync::Arc;

use kvstore::server::{Logger, Record};

use super::event_writer::{EventWriter, LogOutput};
use super::service_manager::{ServiceManager, StartedWhen};
use crate::args::ServeArgs;

/// Reports as the server will. Dropping it writes the rest of the log.
pub(crate) struct Reporter {
    logger: Logger,
    writer: Arc<EventWriter>,
    manager: Option<ServiceManager>,
}

impl Reporter {
    pub(crate) fn new(args: &ServeArgs, output: LogOutput) -> Reporter {
        let (logger, writer) = EventWriter::for_server(args, output, Box::new(|_| {}));
        // The server reports a manager that cannot be notified.
        let manager = ServiceManager::from_environment(StartedWhen::Ready).ok().flatten();
        Reporter { logger, writer, manager }
    }

    pub(crate) fn log(&self, record: Record) {
        self.logger.log(record);
    }

    /// Tells the service manager that clients are served.
    pub(crate) fn on_ready(&self, status: &str) {
        self.manager.iter().for_each(|manager| manager.on_ready(status));
    }
}

impl Drop for Reporter {
    fn drop(&mut self) {
        self.writer.end();
        self.manager.iter().for_each(ServiceManager::end);
    }
}
