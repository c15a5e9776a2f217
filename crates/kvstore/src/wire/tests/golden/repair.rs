//! The messages with which members repair damaged values.

use bytes::BytesMut;
use proptest::prelude::*;
use raft::node::{Boot, Incarnation};

use super::{Golden, every};
use crate::store::{Revision, ValueName};
use crate::wire::Frame;
use crate::wire::peer::Recipient;
use crate::wire::repair::{self, REPAIR, RepairMessage};

pub(super) fn add(golden: &mut Golden) {
    let to = Recipient { incarnation: Incarnation(9), boot: Boot(3) };
    let value = ValueName { key: "ana".into(), revision: Revision(7), length: 300, checksum: 5 };
    let request = RepairMessage::Request { id: 1, name: value, offset: 2 };
    for (name, message) in every!(RepairMessage {
        "request" RepairMessage::Request { .. } => request,
        "part" RepairMessage::Part { .. } => RepairMessage::Part { id: 1, bytes: "4".into() },
    }) {
        let mut bytes = BytesMut::new();
        repair::encode(&mut bytes, to, &message).unwrap();
        golden.add_frame(format!("repair/{name}"), &bytes, &(to, message), repair::decode);
    }
}

proptest! {
    #[test]
    fn arbitrary_bytes_are_a_message_or_an_error(body in prop::collection::vec(0..4u8, 0..24)) {
        let frame = Frame { kind: REPAIR, request_id: 0, body: body.into() };
        if let Ok((to, message)) = repair::decode(&frame) {
            let mut bytes = BytesMut::new();
            repair::encode(&mut bytes, to, &message).unwrap();
            prop_assert!(bytes.ends_with(&frame.body));
        }
    }
}
