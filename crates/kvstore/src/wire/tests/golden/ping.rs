//! The pings between members.

use bytes::BytesMut;

use super::{Golden, every};
use crate::wire::ping::{self, Ping};

pub(super) fn add(golden: &mut Golden) {
    for (name, message) in every!(Ping {
        "request" Ping::Request { .. } => Ping::Request { sent_ms: 7 },
        "response" Ping::Response { .. } => Ping::Response { sent_ms: 7, received_ms: 300 },
    }) {
        let mut bytes = BytesMut::new();
        ping::encode(&mut bytes, message).unwrap();
        golden.add_frame(format!("ping/{name}"), &bytes, &message, ping::decode);
    }
}
