//! Decides which process speaks for a member. This module has no socket, clock or randomness: the
//! server calls it around its sockets, and the simulator around its network.
//!
//! A process speaks for its incarnation unless there is evidence against it. An ordinary restart
//! therefore counts even behind a closed port. There are three kinds of evidence:
//!
//! 1. This server has recorded a later epoch of the incarnation, so the directory was rolled back.
//!    Nothing refutes that.
//! 2. Two processes of the incarnation have run at the same time.
//! 3. The process declines to be heard without a dial, because its files are a copy or its address
//!    has changed.
//!
//! A dial that finds the process at the member's address refutes the second and the third kind.
//!
//! When a peer connects, this server first dials the member's listed address. If that dial reaches
//! the same process, its epoch is recorded durably in the
//! [`PeerEpochs`](raft::storage::PeerEpochs). If no process responds there, the peer is heard on
//! its own connection. Its epoch is then not recorded, because a copy could otherwise make the
//! original look rolled back.
//!
//! Only one process speaks for a member at a time. Whenever another one takes over, the Raft node
//! is told before it gets a message of the new one, and forgets what the previous one acknowledged.
//!
//! - `local.rs`: what this server says about itself.
//! - `handshake.rs`: whether a connection is accepted.
//! - `decide.rs`: whether a message counts, given its sender and its recipient. The node then
//!   checks the content of a Raft message (`raft/src/node/validate.rs`).
//! - `known_peers.rs`: which process speaks for each member, and where peers listen.
//!
//! [`membership`](crate::membership) decides how a process that cannot speak for its member
//! returns.

mod decide;
mod handshake;
mod known_peers;
mod local;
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
