//! How a client reaches a server that does not serve it at its `addr`: at another port of the same
//! host, or through a member that relays its connection.
//!
//! A handshake has no room for new fields, but its request ID is unused, and every release ignores
//! it. The flags below are in that field, so they need no protocol version.

use core::net::SocketAddr;

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use super::auth::Login;
use super::frame::{Kind, Message, postcard_message};
use super::handshake::Welcome;
use crate::store::auth::Caller;
use crate::store::codec::{self, DecodeError};

/// The request ID of a hello that begins a relay. After the welcome, a client sends [`Relay`], and
/// a peer sends [`Relayed`].
pub const RELAY_HELLO: u64 = 1 << 16;

/// The request ID of a peer's hello if that peer listens at its listed address. If it cannot be
/// dialed all the same, it is sent messages on this connection.
pub const DUPLEX_HELLO: u64 = 1 << 17;

/// The flag of [`Directions::is_full`].
const FULL: u64 = 1 << 18;

/// The flag of [`Directions::sees_other_cluster`].
const OTHER_CLUSTER: u64 = 1 << 20;

/// The flag of [`Directions::has_leader`].
const LEADER: u64 = 1 << 21;

/// The longest frame of these messages, and of the responses to them.
pub const RELAY_FRAME_BYTES_MAX: u32 = 1024;

/// The request ID of the response to a hello.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Directions {
    /// In a welcome: this server takes part in relays.
    pub relays: bool,
    /// In a welcome: this connection is beyond the limit on clients, and serves no keys.
    pub is_full: bool,
    /// In a welcome: this server is in contact with another cluster of the same name.
    pub sees_other_cluster: bool,
    /// In a welcome: this server has a leader.
    pub has_leader: bool,
    /// In a refusal: this port of the same host serves clients.
    pub client_port: Option<u16>,
    /// With `client_port`: the [`fingerprint`] of the server that refuses. Ports may be forwarded,
    /// so that port can lead the client to any other server.
    pub fingerprint: u32,
}

/// Identifies one run of a server. Its IDs would not, because a copy of its data has them too.
pub fn fingerprint(welcome: &Welcome) -> u32 {
    welcome.epoch.nonce as u32
}

impl From<Directions> for u64 {
    fn from(directions: Directions) -> u64 {
        (u64::from(directions.fingerprint) << 32)
            | (u64::from(directions.relays) * RELAY_HELLO)
            | (u64::from(directions.is_full) * FULL)
            | (u64::from(directions.sees_other_cluster) * OTHER_CLUSTER)
            | (u64::from(directions.has_leader) * LEADER)
            | u64::from(directions.client_port.unwrap_or(0))
    }
}

impl From<u64> for Directions {
    fn from(bits: u64) -> Directions {
        let client_port = Some(bits as u16).filter(|port| *port != 0);
        Directions {
            relays: bits & RELAY_HELLO != 0,
            is_full: bits & FULL != 0,
            sees_other_cluster: bits & OTHER_CLUSTER != 0,
            has_leader: bits & LEADER != 0,
            client_port,
            fingerprint: (bits >> 32) as u32,
        }
    }
}

/// Turns a client's connection into one to another member. The response is the welcome of that
/// member, a refusal, or the failure of the login.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Relay {
    /// The ID of the member.
    pub to: String,
    /// The relaying server checks it, so that the password does not cross the peers' network.
    pub login: Option<Login>,
}

/// What the relaying member has established about its client. All further bytes are the client's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Relayed {
    /// The protocol version of the client.
    pub version: u16,
    /// Its certificate or its login.
    pub caller: Caller,
    /// Its source address.
    pub address: SocketAddr,
    /// Whether it may be served only while auth is enabled.
    pub needs_auth: bool,
}

postcard_message!(Relay, Kind::RELAY);
postcard_message!(Relayed, Kind::RELAYED);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::auth::Secret;

    fn check<M: Message + PartialEq + std::fmt::Debug>(message: &M, golden: &'static [u8]) {
        let mut body = BytesMut::new();
        message.encode_body(&mut body);
        assert_eq!(body, golden);
        assert_eq!(&M::decode_body(&Bytes::from_static(golden)).unwrap(), message);
        for end in 0..golden.len() {
            M::decode_body(&Bytes::from_static(&golden[..end])).unwrap_err();
        }
    }

    #[test]
    fn the_encodings_are_the_golden_ones() {
        let login = Login { timeout_ms: 5, user: "a".to_owned(), password: Secret("p".to_owned()) };
        check(&Relay { to: "s2".to_owned(), login: Some(login) }, b"\x02s2\x01\x05\x01a\x01p");
        let (caller, address) = (Caller::Login(9), SocketAddr::from(([10, 0, 0, 1], 80)));
        let relayed = Relayed { version: 7, caller, address, needs_auth: true };
        check(&relayed, &[7, 3, 9, 0, 10, 0, 0, 1, 80, 1]);
        for (bits, directions) in [
            (0x1_0000, Directions { relays: true, ..Directions::default() }),
            (0x4_0000, Directions { is_full: true, ..Directions::default() }),
            (0x10_0000, Directions { sees_other_cluster: true, ..Directions::default() }),
            (0x20_0000, Directions { has_leader: true, ..Directions::default() }),
            (0x7_0000_094b, Directions { client_port: Some(2379), fingerprint: 7, ..0.into() }),
        ] {
            assert_eq!(u64::from(directions), bits);
            assert_eq!(Directions::from(bits), directions);
        }
    }
}
