//! Shows entries of this server's own log, committed or not.

use bytes::Bytes;
use raft::node::{Configuration, EntryKind, Index};

use crate::escape::visible;
use crate::server::events::members::Members;
use crate::server::local::LocalMember;
use crate::service::{ErrorKind, Machine, ServiceError};
use crate::store::auth::{AuthError, Caller, Need};
use crate::store::{LogCommand, command};
use crate::wire::response::{self, LogEntries, LogEntry};

/// Entries in one answer to a request for the log, in bytes.
const LOG_BYTES_MAX: u64 = 256 << 10;

/// What an entry takes in an answer beside its text, and what all of them may take: an answer
/// fits a frame.
const LOG_ENTRY_BYTES: usize = 32;
const LOG_TEXTS_BYTES_MAX: usize = 1 << 20;

/// The longest text of an entry in such an answer; longer commands are cut.
const LOG_TEXT_BYTES_MAX: usize = 1024;

/// Entries of this server's own log.
pub(super) fn log_entries(
    local: &mut LocalMember,
    from: u64,
    limit: u32,
) -> Result<LogEntries, ServiceError> {
    let Some(running) = local.running_mut() else {
        let text = "the cluster is not bootstrapped yet, so this server has no log";
        return Err(ServiceError::not_applied(ErrorKind::NotReady, text));
    };
    running.check_auth_is_current()?;
    let status = running.replica().status();
    let entries = running
        .driver_mut()
        .replica_mut()
        .log_entries(Index(from), limit, LOG_BYTES_MAX)
        .map_err(|error| ServiceError::not_applied(ErrorKind::Internal, error.to_string()))?;
    let mut text_bytes = 0;
    // The check above has examined only durable entries for changes of permissions.
    let entries = entries.into_iter().take_while(|entry| entry.index <= status.durable);
    let entries = entries.map(|entry| {
        let payload = &entry.payload.bytes;
        let (kind, mut text) = match entry.kind {
            EntryKind::Empty => (response::EntryKind::Empty, String::new()),
            EntryKind::Command => (response::EntryKind::Command, command::describe(payload)),
            EntryKind::Configuration => {
                (response::EntryKind::Configuration, describe_configuration(payload))
            }
        };
        text.truncate(text.floor_char_boundary(LOG_TEXT_BYTES_MAX));
        if let (EntryKind::Command, Some(machine)) = (entry.kind, running.replica().machine()) {
            text += &author(machine, payload).unwrap_or_default();
            text += denial_mark(machine, entry.index, payload);
        }
        LogEntry { index: entry.index.0, term: entry.term.0, kind, text }
    });
    let fits = |entry: &LogEntry| {
        text_bytes += entry.text.len() + LOG_ENTRY_BYTES;
        text_bytes <= LOG_TEXTS_BYTES_MAX
    };
    Ok(LogEntries {
        first: status.compacted.0 + 1,
        last: status.durable.0,
        commit: status.commit.0,
        entries: entries.take_while(fits).collect(),
    })
}

/// A command names its user by a login or a token, so the name is unknown once that has ended.
fn author(machine: &Machine, command: &Bytes) -> Option<String> {
    let name_of =
        |it: &LogCommand<'_>| machine.store().auth().name_of(&it.envelope.as_ref()?.caller);
    let name = LogCommand::with_entry(command, name_of).ok()??;
    Some(format!("   [by {}]", visible(name.as_bytes())))
}

/// A command is authorized only when it is applied, so the log also has those that were denied. A
/// server does not know that of the entries before the snapshot with which it has started.
fn denial_mark(machine: &Machine, index: Index, command: &Bytes) -> &'static str {
    let is_forbidden = |command: &LogCommand<'_>| {
        let caller = command.envelope.as_ref().map_or(&Caller::Anonymous, |it| &it.caller);
        let allowed = machine.store().authorize(caller, Need::Command(&command.mutation, &[]));
        matches!(allowed, Err(AuthError::PermissionDenied(_)))
    };
    match machine.was_denied(index) {
        Some(true) => "   [denied]",
        None if LogCommand::with_entry(command, is_forbidden) == Ok(true) => "   [probably denied]",
        _ => "",
    }
}

fn describe_configuration(payload: &Bytes) -> String {
    match Configuration::decode(payload) {
        Ok(configuration) => format!("members {}", Members(&configuration)),
        Err(error) => error.to_string(),
    }
}
