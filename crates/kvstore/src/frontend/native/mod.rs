//! The front end of the binary protocol.
//!
//! A connection's task reads frames (`reader.rs`), decodes them (`decode.rs`) and submits them as
//! one batch. Responses are encoded into the connections' buffers (`respond.rs`) and written once
//! per batch. A get or a write needs no task, channel or wake-up of its own; a scan or a snapshot
//! has a task.

mod auth;
mod clients;
mod connection;
mod decode;
mod errors;
mod load;
mod read_txn;
mod reader;
mod record;
mod reports;
mod respond;
mod scan;
mod sender;
mod snapshot;
mod state;
mod task;
mod watch;

pub(crate) use reader::NewClient;
pub(super) use state::Native;
pub(crate) use state::wait_for;
