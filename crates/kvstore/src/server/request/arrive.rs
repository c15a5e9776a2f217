//! What the connections of clients ask of the server: a request has arrived, a client has come, can
//! take more answers, or is gone.

use std::rc::Rc;
use std::time::Duration;

use tokio::time::Instant;

use super::kind::{Properties, RequestKind};
use super::{PENDING_BYTES_MAX, PENDING_OVERHEAD_BYTES, Pending, get, query, reply, watch, write};
use crate::server::net::client_connection::ClientConnection;
use crate::server::state::Server;
use crate::store::FeatureLevel;
use crate::wire::DecodeError;
use crate::wire::frame::Frame;
use crate::wire::query::StoreAnswer;
use crate::wire::request::Request;
use crate::wire::response::{ErrorCode, ErrorReply};

/// A request is answered so long before its client gives up, so that the client hears why it was
/// not served; or earlier, if it has little time.
const ANSWER_BEFORE_MAX: Duration = Duration::from_millis(200);

/// No request is waited for longer than this, whatever its client says.
const TIMEOUT_MAX: Duration = Duration::from_secs(300);

impl Server {
    /// A client was accepted.
    pub(crate) fn on_client_connected(&mut self, client: &Rc<ClientConnection>) {
        self.clients.add(client);
    }

    /// A client has sent a frame. Its time counts from `now`, which the connection has just read:
    /// the clock need not be asked twice for each request.
    pub(crate) fn on_request(
        &mut self,
        client: &Rc<ClientConnection>,
        frame: &Frame,
        now: Instant,
    ) {
        client.on_request();
        let id = frame.request_id;
        let kind = match Request::decode(frame) {
            Ok(
                Request::Query(_)
                | Request::ScanAt(_)
                | Request::Features(_)
                | Request::Watch(_)
                | Request::Lease(_),
            ) if client.level < FeatureLevel::HISTORY => {
                Err(reply::undecodable(&DecodeError::UnknownKind { kind: frame.kind.0 }))
            }
            Ok(Request::Features(_)) => {
                return self.answer(client, id, &StoreAnswer::Features(self.feature_report()));
            }
            Ok(Request::Status(_)) => return self.answer(client, id, &self.status_report()),
            Ok(Request::Log(log)) => match self.log_entries(&log) {
                Ok(entries) => return self.answer(client, id, &entries),
                Err(error) => Err(error),
            },
            Ok(Request::Get(request)) => get::check(&request).map(|()| RequestKind::Get(request)),
            Ok(Request::Scan(request)) => Ok(RequestKind::Scan(request)),
            Ok(Request::ScanAt(request)) => Ok(RequestKind::ScanAt(request)),
            Ok(Request::Query(request)) => {
                query::check(&request).map(|()| RequestKind::Query(request))
            }
            Ok(Request::Watch(request)) => {
                watch::check(&request).map(|()| RequestKind::Watch(request))
            }
            Ok(Request::Lease(request)) => {
                self.renew_on_arrival(&request);
                Ok(RequestKind::Lease(request))
            }
            Ok(Request::Change(request)) => Ok(RequestKind::Change(request)),
            Ok(Request::Transfer(request)) => Ok(RequestKind::Transfer(request)),
            Ok(Request::Snapshot(request)) => Ok(RequestKind::Snapshot(request)),
            Ok(Request::Write(mut request)) => {
                write::check(&request, client.level, &self.settings.limits).map(|()| {
                    request.command = self.command_buffer.keep(&frame.body, &request.command);
                    RequestKind::Write(request)
                })
            }
            Err(error) => Err(reply::undecodable(&error)),
        };
        match kind {
            Ok(kind) => self.begin(client, id, kind, now),
            Err(refusal) => self.answer(client, id, &refusal),
        }
    }

    fn begin(&mut self, client: &Rc<ClientConnection>, id: u64, kind: RequestKind, now: Instant) {
        let bytes = PENDING_OVERHEAD_BYTES + kind.bytes() as u64;
        let pending_bytes = self.requests.pending_bytes;
        if pending_bytes + bytes > PENDING_BYTES_MAX {
            let text = format!(
                "overloaded: requests of {pending_bytes} bytes are under way, {PENDING_BYTES_MAX} \
                 may be; try again"
            );
            let refusal = ErrorReply::nothing_happened(ErrorCode::Overloaded, text);
            return self.answer(client, id, &refusal);
        }
        let timeout = Duration::from_millis(kind.timeout_ms().into()).min(TIMEOUT_MAX);
        let deadline = now + timeout.saturating_sub((timeout / 4).min(ANSWER_BEFORE_MAX));
        self.requests.pending_bytes += bytes;
        let client = Some(Rc::clone(client));
        let pending = Pending { client, request_id: id, kind, bytes, arrived: now, deadline };
        let key = self.requests.pending.insert(pending);
        self.dispatch(key);
    }

    /// A client has taken some of its answers: answers reads that have waited for that, until it
    /// has enough again. What they see is later than what they were confirmed for, which is what a
    /// read may see that has not ended yet.
    pub(crate) fn on_client_ready(&mut self, client: &Rc<ClientConnection>) {
        self.requests.allow_history_read();
        while client.has_room()
            && self.requests.has_time_for_history()
            && let Some(key) = client.pop_deferred_read()
        {
            self.answer_read(key);
        }
        if !self.requests.has_time_for_history() {
            self.inbox.wake();
        }
        self.clients.flush();
    }

    /// A client left, and waits for no answer any more.
    pub(crate) fn on_client_gone(&mut self, client: &Rc<ClientConnection>) {
        for (_, pending) in &mut self.requests.pending {
            pending.client.take_if(|waiting| Rc::ptr_eq(waiting, client));
        }
        while let Some(key) = client.pop_deferred_read() {
            self.requests.take(key);
        }
    }
}
