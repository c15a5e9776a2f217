//! Watches in the binary protocol. Each request reads one page, and waits in the hub until there is
//! an event or its wait is over.

use std::rc::{Rc, Weak};
use std::time::{Duration, Instant};

use bytes::{BufMut, BytesMut};

use super::clients::Clients;
use super::connection::ClientConnection;
use super::state::Native;
use crate::activity::WatchHolder;
use crate::frontend::limits::Reservation;
use crate::frontend::watch::poll::{PageRequest, Readiness, SharedPage, Subscriber};
use crate::service::ServiceError;
use crate::store::watch::{WatchFilter, WatchPage};
use crate::store::{HistoryPosition, Revision, View};
use crate::wire::frame::{self, Message, RESPONSE_FRAME_BYTES_MAX};
use crate::wire::query::StoreAnswer;

#[derive(Debug)]
struct NativeSubscriber {
    clients: Rc<Clients>,
    client: Weak<ClientConnection>,
    request_id: u64,
    _holder: WatchHolder,
}

impl Native {
    pub(super) fn begin_watch(
        &self,
        client: &Rc<ClientConnection>,
        request_id: u64,
        (filter, from, wait): (WatchFilter, Option<HistoryPosition>, Duration),
        view: &View,
        memory: Reservation,
    ) {
        let revision_min = view.revision();
        let Some(from) = from else {
            let next = HistoryPosition::start_of(Revision(revision_min.0 + 1));
            let page = StoreAnswer::Events(WatchPage { next, items: Vec::new() });
            return self.clients.respond(client, request_id, &page);
        };
        let (caller, authorized_at) = (client.caller().clone(), view.applied());
        let _holder = client.sender().handle.client().hold_watches(&caller, 1);
        let until = Instant::now() + wait;
        let request = PageRequest { caller, authorized_at, filter, from, revision_min, until };
        let (clients, client) = (Rc::clone(&self.clients), Rc::downgrade(client));
        self.hub.add(
            request,
            Box::new(NativeSubscriber { clients, client, request_id, _holder }),
            memory,
        );
    }
}

impl Subscriber for NativeSubscriber {
    fn readiness(&self) -> Readiness {
        match self.client.upgrade().filter(|it| !it.socket.is_closed() && it.is_admitted()) {
            Some(client) if client.has_room() => Readiness::Ready,
            Some(_) => Readiness::Blocked,
            None => Readiness::Gone,
        }
    }

    fn deliver(self: Box<Self>, page: Result<&mut SharedPage, &ServiceError>) {
        let (Some(client), id) = (self.client.upgrade(), self.request_id) else { return };
        let SharedPage { page, native } = match page {
            Ok(shared) => shared,
            Err(error) => return self.clients.fail(&client, id, error),
        };
        let body = native.get_or_insert_with(|| {
            let mut body = BytesMut::new();
            let answer = page.clone().map_or_else(StoreAnswer::Rejected, StoreAnswer::Events);
            answer.encode_body(&mut body);
            body.freeze()
        });
        if !self.clients.admit(&client, id, body.len()) {
            return;
        }
        self.clients.respond_with(&client, |out| {
            frame::encode_with(out, StoreAnswer::KIND, id, RESPONSE_FRAME_BYTES_MAX, |out| {
                out.put_slice(body)
            })
        });
    }
}
