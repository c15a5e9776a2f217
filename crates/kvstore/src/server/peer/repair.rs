//! The exchange in which a member fetches the copy of a damaged value from another member.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use raft::node::Member;
use tokio::sync::oneshot;
use tokio::task::{spawn_blocking, spawn_local};
use tokio::time::timeout;

use crate::server::state::SharedServer;
use crate::store::{ValueName, View};
use crate::wire::repair::{PART_BYTES_MAX, RepairMessage};

/// After this time without a response, the next member is tried, unless the link is busy.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// A link that has carried so much within the timeout is busy, and the response may be queued.
const BUSY_BYTES_MIN: u64 = 64 << 10;

/// A response is queued for no more timeouts than these.
const BUSY_TIMEOUTS_MAX: u32 = 16;

/// A server has one request in flight at a time, and serves one of each member.
#[derive(Debug, Default)]
pub(super) struct Repairs {
    last_id: u64,
    awaited: Option<(Member, oneshot::Sender<Bytes>)>,
    serving: BTreeSet<Member>,
}

/// Fetches a value from one member. The caller must verify it.
pub(in crate::server) async fn fetch(
    server: &SharedServer,
    from: Member,
    name: &ValueName,
) -> Option<Vec<u8>> {
    let mut value = Vec::new();
    while value.len() < name.length as usize {
        let (sender, response) = oneshot::channel();
        {
            let peers = &mut server.borrow_mut().peers;
            peers.repairs.last_id += 1;
            peers.repairs.awaited = Some((from, sender));
            let (id, offset) = (peers.repairs.last_id, value.len() as u32);
            let request = RepairMessage::Request { id, name: name.clone(), offset };
            peers.connections.send_repair_message(from, &request).then_some(())?;
        }
        let part = await_part(server, from, response).await?;
        value.extend_from_slice(Some(&part).filter(|part| !part.is_empty())?);
    }
    Some(value)
}

async fn await_part(
    server: &SharedServer,
    from: Member,
    mut response: oneshot::Receiver<Bytes>,
) -> Option<Bytes> {
    let connection = server.borrow().peers.connections.to_member(from).cloned()?;
    for _ in 0..BUSY_TIMEOUTS_MAX {
        let before = connection.received_bytes.get();
        match timeout(RESPONSE_TIMEOUT, &mut response).await {
            Ok(part) => return part.ok(),
            Err(_) if connection.received_bytes.get() < before + BUSY_BYTES_MIN => break,
            Err(_) => {}
        }
    }
    None
}

/// Handles a message from a verified server. Only members get values.
pub(super) fn on_message(server: &SharedServer, from: Member, message: RepairMessage) {
    let mut this = server.borrow_mut();
    let (id, name, offset) = match message {
        RepairMessage::Request { id, name, offset } => (id, name, offset),
        RepairMessage::Part { id, bytes } => {
            let Repairs { last_id, awaited, .. } = &mut this.peers.repairs;
            if let Some((_, sender)) = awaited.take_if(|it| (it.0, id) == (from, *last_id)) {
                // The request may have timed out.
                let _ = sender.send(bytes);
            }
            return;
        }
    };
    if !this.local.is_member(from) || !this.peers.repairs.serving.insert(from) {
        return;
    }
    let (view, server) = (this.local.store().map(|store| store.view()), Rc::clone(server));
    spawn_local(async move {
        let part = spawn_blocking(move || read_part(&view?, &name, offset as usize)).await;
        let peers = &mut server.borrow_mut().peers;
        peers.repairs.serving.remove(&from);
        let bytes = part.ok().flatten().unwrap_or_default();
        peers.connections.send_repair_message(from, &RepairMessage::Part { id, bytes });
    });
}

fn read_part(view: &View, name: &ValueName, offset: usize) -> Option<Bytes> {
    let record = view.find_version(name)?.load().ok()?;
    let rest = record.entry().value.get(offset..)?;
    Some(Bytes::copy_from_slice(rest.get(..PART_BYTES_MAX).unwrap_or(rest)))
}
