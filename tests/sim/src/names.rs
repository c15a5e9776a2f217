//! The IDs and the addresses of the simulated servers.

use raft::node::NodeId;

/// Where a server listens until it moves.
pub(crate) fn address(number: usize) -> String {
    format!("127.0.0.1:{}", number + 1)
}

/// What a server is called.
pub(crate) fn name_of(number: usize) -> NodeId {
    NodeId::new(&format!("s{}", number + 1)).expect("a letter and a number")
}

/// Which server a name belongs to.
pub(crate) fn number_of(id: NodeId) -> usize {
    let number: usize = id.as_str()[1..].parse().expect("a name that was given here");
    number - 1
}
