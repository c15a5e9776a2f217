//! Who another server is, and whether its messages count. No socket, no clock and no chance: the
//! server calls this around its sockets, the simulator around its network.
//!
//! In a handshake a peer can claim any name. So what a peer says over a connection that it made
//! counts only after a dial of this server's own has reached the same start of it, at the address
//! that the cluster has for it. A start that a dial has reached is recorded durably in the
//! [`PeerEpochs`](raft::storage::PeerEpochs) before anything that is said in it counts, and an
//! older start is never accepted again.
//!
//! A start that no dial reaches is heard while no other start of that member is connected. It is
//! not recorded, because it may be a copy, and the node decides whether it counts in a quorum.
//!
//! - `local.rs`: what this server says of itself.
//! - `handshake.rs`: whether a connection is accepted.
//! - `decide.rs`: whether a message counts: who sent it, and for whom. What a Raft message says is
//!   then checked by the node (`raft/src/node/validate.rs`).
//! - `known_peers.rs`: which peers were reached by a dial, and where peers listen.
//! - `rejoin.rs`: how members return whose directories were rolled back.

mod decide;
mod handshake;
mod known_peers;
mod local;
mod rejoin;
#[cfg(test)]
mod tests;

use std::time::Duration;

use raft::node::{Boot, Term};
use raft::storage::{BootId, DirEpoch};

use crate::wire::handshake::Epoch;

pub use decide::Decision;
pub(crate) use handshake::OTHER_NAME;
pub use handshake::{HandshakeError, PeerSession, read_hello, rollback_evidence};
pub use known_peers::{KnownPeers, SILENCE_MAX, VERIFY_TIMEOUT};
pub use local::LocalServer;
pub use rejoin::RejoinStep;

/// Between two attempts to connect.
pub const RETRY_AFTER: Duration = Duration::from_millis(100);

impl From<Epoch> for DirEpoch {
    fn from(Epoch { boot, nonce, term }: Epoch) -> Self {
        Self { boot_id: BootId { boot: Boot(boot), nonce }, term: Term(term) }
    }
}

impl From<DirEpoch> for Epoch {
    fn from(DirEpoch { boot_id: BootId { boot, nonce }, term }: DirEpoch) -> Self {
        Self { boot: boot.0, nonce, term: term.0 }
    }
}
