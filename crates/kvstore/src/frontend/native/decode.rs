//! Turns a frame into an operation for the service and, for a read, the query that this front end
//! evaluates on the view that it gets back.

use std::slice;
use std::time::Duration;

use arrayvec::ArrayVec;
use bytes::{Bytes, BytesMut};
use serde::Serialize;

use super::errors::undecodable;
use crate::frontend::watch::poll::{WAIT_MAX, watcher_bytes};
use crate::service::{
    Admin, Caller, ErrorKind, Inspection, Operation, Proposal, Scope, ServiceError,
};
use crate::store::auth::{AuthError, Need};
use crate::store::command::{CommandLimits, Invalid, is_extension};
use crate::store::txn::Transaction;
use crate::store::watch::WatchFilter;
use crate::store::{FeatureLevel, HistoryPosition, Keys, Revision, View};
use crate::transport::command_buffer::CommandBuffer;
use crate::wire::details::Details;
use crate::wire::feed::FeedRequest;
use crate::wire::frame::{Frame, Kind, Message};
use crate::wire::query::{PinnedRevision, QuerySubject, ScanAt, Watch};
use crate::wire::read_txn::ReadTxn;
use crate::wire::request::{Consistency, Request, Route, Scan, Selection, Write};
use crate::wire::snapshot::{ExportFormat, ExportRequest, SnapshotRequest};
use crate::wire::tls::Certificates;

/// A key up to this length is stored without an allocation.
const INLINE_KEY_BYTES_MAX: usize = 52;

/// What is read from a view. It owns its bytes: a slice of the frame would keep the connection's
/// whole read buffer in memory for as long as the request waits.
#[derive(Debug)]
pub(super) enum Query {
    /// The request is this command.
    Write(Bytes),
    /// The request is neither that nor a read of the store. A snapshot may have another format.
    Other(Box<Operation>, Option<ExportFormat>),
    ShortKey(ArrayVec<u8, INLINE_KEY_BYTES_MAX>),
    Key(Box<[u8]>),
    Scan(Option<PinnedRevision>, Box<Scan>),
    History(Box<QuerySubject>),
    /// A transaction that only reads.
    Txn(Box<Transaction>),
    /// A page from this position, or else where the history ends; and how long to wait for events.
    Watch(Box<WatchFilter>, Option<HistoryPosition>, Duration),
}

/// A valid request.
#[derive(Debug)]
pub(super) struct Decoded {
    pub(super) operation: Operation,
    pub(super) query: Query,
    pub(super) route: Route,
    pub(super) timeout_ms: u32,
}

/// Decodes and validates the request of a client whose protocol version has `client_level`.
#[inline]
pub(super) fn decode(
    frame: &Frame,
    client_level: FeatureLevel,
    limits: &CommandLimits,
    commands: &mut CommandBuffer,
) -> Result<Decoded, ServiceError> {
    let mut write = |timeout_ms, route, command: &[u8]| {
        if is_extension(command) {
            let message = "the binary protocol does not accept commands of version 3; use version \
                           1 or 2, or etcd's API";
            return Err(ServiceError::not_applied(ErrorKind::Invalid, message));
        }
        let proposal = Proposal::new(commands.keep(&frame.body, command), limits)?;
        let query = Query::Write(proposal.share_command());
        let operation = Operation::Propose(proposal);
        if operation.level() > client_level {
            let message = "this command needs a later version of the protocol";
            return Err(ServiceError::not_applied(ErrorKind::Invalid, message));
        }
        Ok(Decoded { operation, query, route, timeout_ms })
    };
    // The command is copied anyway, so a write need not take a reference to its frame first.
    if frame.kind == Kind::WRITE {
        let (timeout_ms, route, command) =
            Write::split_body(&frame.body).map_err(|error| undecodable(&error))?;
        return write(timeout_ms, route, command);
    }
    match frame.kind {
        Kind::READ_TXN => return read_txn(frame),
        Kind::CERTIFICATES => return certificates(frame),
        Kind::DETAILS => return details(frame),
        Kind::EXPORT => return export(frame),
        Kind::FEED => return feed(frame),
        _ => {}
    }
    let request = Request::decode(frame).map_err(|error| undecodable(&error))?;
    let timeout_ms = request.timeout_ms();
    let other = |operation: Operation, route| {
        (operation.clone(), Query::Other(Box::new(operation), None), route)
    };
    let admin = |admin, route| other(Operation::Admin(Box::new(admin)), route);
    let inspect = |inspection| admin(Admin::Inspect(inspection), Route::Any);
    let (operation, query, route) = match request {
        Request::Get(get) => {
            (read(get.consistency, FeatureLevel::BASE), key_query(&get.key)?, get.route)
        }
        Request::Write(it) => return write(timeout_ms, it.route, &it.command),
        Request::Scan(scan) => scan_query(None, Box::new(scan), FeatureLevel::BASE),
        Request::ScanAt(ScanAt { at, scan }) => scan_query(Some(at), scan, FeatureLevel::HISTORY),
        Request::Query(query) => {
            check_history_query(&query.subject)?;
            let operation = read(query.consistency, FeatureLevel::HISTORY);
            (operation, Query::History(query.subject), query.route)
        }
        Request::Watch(watch) => watch_query(watch)?,
        Request::Lease(lease) => other(Operation::Lease(Box::new(lease.subject)), lease.route),
        Request::Status(_) => inspect(Inspection::Status),
        Request::Features(_) => inspect(Inspection::Features),
        Request::Log(log) => inspect(Inspection::Log { from: log.from, limit: log.limit }),
        Request::Snapshot(it) => admin(Admin::Snapshot(it.consistency), it.route),
        Request::Change(it) => admin(Admin::ChangeMembers(it.change), Route::Any),
        Request::Transfer(it) => admin(Admin::TransferLeadership(it.to), Route::Any),
    };
    Ok(Decoded { operation, query, route, timeout_ms })
}

fn certificates(frame: &Frame) -> Result<Decoded, ServiceError> {
    let Certificates { timeout_ms } =
        Certificates::decode_body(&frame.body).map_err(|error| undecodable(&error))?;
    Ok(inspection(Inspection::Certificates, timeout_ms))
}

fn details(frame: &Frame) -> Result<Decoded, ServiceError> {
    let Details { timeout_ms } =
        Details::decode_body(&frame.body).map_err(|error| undecodable(&error))?;
    Ok(inspection(Inspection::Details, timeout_ms))
}

fn export(frame: &Frame) -> Result<Decoded, ServiceError> {
    let ExportRequest(SnapshotRequest { timeout_ms, consistency, route }, format) =
        ExportRequest::decode_body(&frame.body).map_err(|error| undecodable(&error))?;
    let operation = Operation::Admin(Box::new(Admin::Snapshot(consistency)));
    let query = Query::Other(Box::new(operation.clone()), Some(format));
    Ok(Decoded { operation, query, route, timeout_ms })
}

fn feed(frame: &Frame) -> Result<Decoded, ServiceError> {
    let FeedRequest { timeout_ms, after, durable } =
        FeedRequest::decode_body(&frame.body).map_err(|error| undecodable(&error))?;
    Ok(inspection(Inspection::Feed { after, durable }, timeout_ms))
}

fn inspection(inspection: Inspection, timeout_ms: u32) -> Decoded {
    let operation = Operation::Admin(Box::new(Admin::Inspect(inspection)));
    let query = Query::Other(Box::new(operation.clone()), None);
    Decoded { operation, query, route: Route::Any, timeout_ms }
}

fn read_txn(frame: &Frame) -> Result<Decoded, ServiceError> {
    let ReadTxn { timeout_ms, consistency, route, txn } =
        ReadTxn::decode_body(&frame.body).map_err(|error| undecodable(&error))?;
    if !txn.is_read_only() {
        let message = "the transaction sets or deletes keys; send it as a write";
        return Err(ServiceError::not_applied(ErrorKind::Invalid, message));
    }
    txn.validate(&CommandLimits::default())?;
    let operation = read(consistency, FeatureLevel::HISTORY);
    Ok(Decoded { operation, query: Query::Txn(txn), route, timeout_ms })
}

fn read(consistency: Consistency, level: FeatureLevel) -> Operation {
    // `Query::authorize` checks the keys, without a copy of them and on the view that is read.
    Operation::Read { consistency, level, scope: Scope::AnyUser }
}

#[inline]
fn key_query(key: &[u8]) -> Result<Query, Invalid> {
    if key.is_empty() {
        return Err(Invalid::KeyEmpty);
    }
    Ok(ArrayVec::try_from(key).map_or_else(|_| Query::Key(key.into()), Query::ShortKey))
}

fn scan_query(
    at: Option<PinnedRevision>,
    mut scan: Box<Scan>,
    level: FeatureLevel,
) -> (Operation, Query, Route) {
    scan.each_bytes(|bytes| *bytes = Bytes::copy_from_slice(bytes));
    let (operation, route) = (read(scan.consistency, level), scan.route);
    (operation, Query::Scan(at, scan), route)
}

fn watch_query(watch: Watch) -> Result<(Operation, Query, Route), Invalid> {
    watch.filter.keys.validate(&CommandLimits::default())?;
    let wait = WAIT_MAX.min(Duration::from_millis(watch.timeout_ms.into()) / 2);
    let operation = read(watch.consistency, FeatureLevel::HISTORY);
    Ok((operation, Query::Watch(watch.filter, watch.from, wait), watch.route))
}

fn check_history_query(subject: &QuerySubject) -> Result<(), Invalid> {
    // A server's own, stricter limits apply only to writes.
    let limits = &CommandLimits::default();
    match subject {
        QuerySubject::Key { key, .. } => Keys::Key(key.clone()).validate(limits),
        QuerySubject::Changes { keys, .. } => keys.validate(limits),
        QuerySubject::TxnResults { txn, from, .. } => {
            txn.validate(limits)?;
            from.after.iter().try_for_each(|key| Keys::Key(key.clone()).validate(limits))
        }
    }
}

impl Query {
    /// Whether a client may see the result. There is no wildcard arm, so a new query needs a rule.
    #[inline]
    pub(super) fn authorize(&self, caller: &Caller, view: &View) -> Result<(), AuthError> {
        let scanned;
        let need = match self {
            Query::Write(_) | Query::Other(..) => Need::Root,
            Query::ShortKey(key) => Need::ReadKey(key),
            Query::Key(key) => Need::ReadKey(key),
            // The cursor only narrows the selection.
            Query::Scan(_, scan) => {
                scanned = [keys_of(scan)];
                Need::Read(&scanned)
            }
            Query::History(subject) => match &**subject {
                QuerySubject::Key { key, .. } => Need::ReadKey(key),
                QuerySubject::Changes { keys, .. } => Need::Read(slice::from_ref(keys)),
                QuerySubject::TxnResults { txn, .. } => Need::Results(txn),
            },
            Query::Txn(txn) => Need::Results(txn),
            Query::Watch(filter, ..) => Need::Read(slice::from_ref(&filter.keys)),
        };
        view.authorize(caller, need)
    }

    /// The revision that it reads, if the client has chosen one.
    #[inline]
    pub(super) fn revision(&self) -> Option<Revision> {
        match self {
            Query::Scan(at, _) => at.as_ref().map(|at| at.revision),
            Query::History(subject) => match &**subject {
                QuerySubject::Key { revision, .. } => Some(*revision),
                QuerySubject::Changes { through, .. } => *through,
                QuerySubject::TxnResults { outcome, .. } => Some(outcome.revision),
            },
            _ => None,
        }
    }

    /// The memory that it uses outside the table of requests.
    #[inline]
    pub(super) fn bytes(&self) -> u64 {
        match self {
            Query::Write(_) | Query::Other(..) | Query::ShortKey(_) => 0,
            Query::Key(key) => key.len() as u64,
            Query::Scan(_, scan) => (size_of::<Scan>() + scan.bytes()) as u64,
            Query::History(subject) => history_query_bytes(subject) as u64,
            Query::Txn(txn) => (encoded_bytes(txn) + list_bytes(txn)) as u64,
            Query::Watch(filter, ..) => watcher_bytes(filter),
        }
    }
}

pub(super) fn keys_of(scan: &Scan) -> Keys {
    match scan.selection.clone() {
        Selection::Prefix(prefix) => Keys::Prefix(prefix),
        Selection::Range { from, to } => Keys::Range(from, to),
    }
}

fn history_query_bytes(subject: &QuerySubject) -> usize {
    match subject {
        QuerySubject::TxnResults { txn, .. } => encoded_bytes(subject) + list_bytes(txn),
        QuerySubject::Key { .. } | QuerySubject::Changes { .. } => encoded_bytes(subject),
    }
}

fn encoded_bytes(value: &impl Serialize) -> usize {
    let mut encoded = BytesMut::new();
    crate::store::codec::append(&mut encoded, value);
    encoded.len()
}

fn list_bytes(txn: &Transaction) -> usize {
    let operations = size_of_val(&*txn.then) + size_of_val(&*txn.otherwise);
    size_of_val(&*txn.comparisons) + size_of_val(&*txn.fences) + operations
}
