//! Opens the audit log of a server.

use raft::node::NodeId;

use super::error::ServeError;
use super::events::{Logger, Record};
use crate::activity::{AuditLog, Recorder};
use crate::config::AuditConfig;

/// Does nothing unless a file is configured.
pub(super) fn start(
    recorder: &Recorder,
    config: &AuditConfig,
    id: NodeId,
    logger: &Logger,
) -> Result<(), ServeError> {
    let Some(path) = config.file.as_ref().map(|file| file.path(id.as_str())) else { return Ok(()) };
    let (logger, shown) = (logger.clone(), path.display().to_string());
    let on_error = move |error: &std::io::Error| {
        let text = format!(
            "cannot write the audit log {shown}: {error}; its lines are counted and dropped until \
             you free space or correct its permissions"
        );
        // Warning `audit-log`: The audit log cannot be written.
        logger.log(Record::warning("audit-log", &text));
    };
    let log = AuditLog::open((&path, config), id.as_str(), on_error).map_err(|error| {
        let text = format!(
            "cannot open the audit log {}: {error}; choose a file that this user may write",
            path.display()
        );
        ServeError::Runtime(std::io::Error::new(error.kind(), text))
    })?;
    recorder.start_audit(log);
    Ok(())
}
