//! The messages with which members compare their states.

use bytes::BytesMut;
use raft::node::{Boot, Incarnation};

use super::{Golden, every};
use crate::wire::digest::{self, DigestMessage};
use crate::wire::peer::Recipient;

pub(super) fn add(golden: &mut Golden) {
    let to = Recipient { incarnation: Incarnation(9), boot: Boot(3) };
    for (name, message) in every!(DigestMessage {
        "wanted" DigestMessage::Wanted => DigestMessage::Wanted,
        "compute" DigestMessage::Compute { .. } => DigestMessage::Compute { index: 7 },
        "computed" DigestMessage::Computed { .. } =>
            DigestMessage::Computed { index: 7, digest: 300 },
    }) {
        let mut bytes = BytesMut::new();
        digest::encode(&mut bytes, to, message).unwrap();
        golden.add_frame(format!("digest/{name}"), &bytes, &(to, message), digest::decode);
    }
}
