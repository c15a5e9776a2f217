//! Reads one key.

use std::rc::Rc;

use bytes::Bytes;

use super::kind::{Access, Properties};
use super::reply::invalid;
use crate::server::net::client_connection::ClientConnection;
use crate::server::state::Server;
use crate::store::command::Invalid;
use crate::store::{FeatureLevel, View};
use crate::wire::query::StoreAnswer;
use crate::wire::request::{Get, Route};
use crate::wire::response::{ErrorReply, encode_value};

impl Properties for Get {
    fn access(&self) -> Access {
        self.consistency.into()
    }

    fn route(&self) -> Route {
        self.route
    }

    fn timeout_ms(&self) -> u32 {
        self.timeout_ms
    }

    fn bytes(&self) -> usize {
        self.key.len()
    }

    fn detach_from_frame(&mut self) {
        self.key = Bytes::copy_from_slice(&self.key);
    }
}

pub(super) fn check(request: &Get) -> Result<(), ErrorReply> {
    match request.key.is_empty() {
        true => Err(invalid(&Invalid::KeyEmpty)),
        false => Ok(()),
    }
}

impl Server {
    pub(super) fn answer_get(
        &mut self,
        client: &Rc<ClientConnection>,
        request_id: u64,
        key: &[u8],
        view: &View,
    ) {
        let found = view.get(key);
        if let Some(entry) = found
            && entry.lease.is_some()
            && client.level >= FeatureLevel::LEASES
        {
            let answer = StoreAnswer::LeasedKey(view.revision(), entry.into());
            return self.answer(client, request_id, &answer);
        }
        self.clients.respond(client, |out| {
            let found = found.map(|entry| (entry.state, entry.value));
            encode_value(out, request_id, view.revision(), found)
        });
    }
}
