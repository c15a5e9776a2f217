//! The Raft consensus algorithm, with durable storage.
//!
//! Raft replicates a deterministic state machine across a group of servers. The group behaves like
//! one reliable server as long as a majority of the servers is running. This crate implements the
//! protocol and the storage that makes it durable. Like Raft itself, its main goal is
//! understandability.
//!
//! This page explains the algorithm. Section numbers refer to Diego Ongaro's dissertation,
//! "Consensus: Bridging Theory and Practice" (2014).
//!
//! # Overview
//!
//! Every server keeps a *log*: a sequence of entries, each of which contains a command. If all
//! servers apply the same commands in the same order to the same deterministic state machine, they
//! reach the same state. The problem is therefore to agree on one log, even though servers crash,
//! restart, and cannot distinguish a slow network from a failed peer.
//!
//! Raft simplifies agreement by electing a *leader*. Only the leader adds entries. The other
//! servers, its *followers*, replicate them. Time is divided into *terms*, numbered from 1, and
//! each term has at most one leader. A server that sees a term later than its own knows that it is
//! out of date, and becomes a follower in the later term. This comparison is made in one place
//! (`Node::step`) and resolves most conflicts.
//!
//! # Leader election (3.4)
//!
//! The leader sends heartbeats. A follower that receives none within its *election timeout* tries
//! to become the leader:
//!
//! 1. It asks the other servers whether they would vote for it. This *pre-vote* (9.6) prevents a
//!    server that cannot win from disrupting a working cluster.
//! 2. If a majority agrees, it increments its term, votes for itself, and requests votes. It is now
//!    a *candidate*.
//! 3. If a majority votes for it, it becomes the leader.
//!
//! Each server grants one vote per term. It votes for the first candidate whose log is *at least as
//! up to date* as its own. The log whose last entry has the later term is more up to date. If those
//! terms are equal, the longer log is more up to date (3.6.1).
//!
//! Any two majorities have a server in common, and that server votes only once, so a term has at
//! most one leader. Election timeouts are randomized, so two servers rarely start an election at
//! the same time. If they do and the vote is split, a new election follows in a later term.
//!
//! A server that still receives messages from its leader does not vote for another server (*leader
//! stickiness*, 4.2.3). A leader that gets no response from a majority within an election timeout
//! steps down (6.2). The first rule needs the second: otherwise followers could stay with a leader
//! that cannot commit, and the cluster would be unavailable.
//!
//! Followers do not always have to wait for the election timeout. When the leader's process exits,
//! the kernel closes its connections. A follower whose attempt to reconnect is refused starts an
//! election early ([`Node::on_leader_crashed`](node::Node::on_leader_crashed)). Failover then takes
//! milliseconds.
//!
//! # Log replication (3.5)
//!
//! With each batch of entries, the leader sends the *position* (index and term) of the preceding
//! entry. A follower that does not have that entry rejects the batch and returns a hint of where
//! the two logs may match. The leader retries from there. A follower that has the entry appends the
//! batch. If one of its own entries conflicts with the batch, it first removes that entry and all
//! later ones.
//!
//! By induction, two logs that contain the same position are identical up to that position. This
//! property is called *log matching*.
//!
//! # Committing entries (3.6.2)
//!
//! An entry of the leader's current term is *committed* once a majority has stored it durably. A
//! committed entry is never lost. Every later leader needs votes from a majority, that majority
//! includes a server that has the entry, and that server does not vote for a candidate whose log
//! lacks it.
//!
//! An entry of an *earlier* term is not safe just because a majority has stored it. A server whose
//! last entry has a later term could still win an election and overwrite it (figure 3.7; the test
//! script `commit_only_own_term.txt` shows this case). Such an entry is committed together with the
//! first entry of the current term. For this reason, every new leader starts by appending an empty
//! entry.
//!
//! Committed entries are applied to the state machine in order. The client then receives its
//! response.
//!
//! # Linearizable reads (6.4)
//!
//! A leader may serve a read from its own state only if it is still the leader, because a newer
//! leader might have committed more entries. To confirm this, it records its commit index as the
//! *read index* and sends a new sequence number with its append messages. It serves the read once a
//! majority has acknowledged that number and the read index is applied. A follower requests a read
//! index from the leader and then serves the read from its own state. Reads write nothing to the
//! log and do not depend on clocks.
//!
//! # Membership changes (chapter 4)
//!
//! The set of voters is stored in a log entry called a *configuration*, which takes effect as soon
//! as it is appended. Switching directly from one set of voters to another would be unsafe: while
//! some servers use the old set and others use the new one, each group could form its own majority.
//! Every change therefore uses *joint consensus*:
//!
//! 1. The leader appends a *joint* configuration, in which every decision needs a majority of the
//!    old voters *and* a majority of the new voters.
//! 2. Once the joint configuration is committed, the old voters can no longer decide alone. The
//!    leader appends the new configuration, which needs only a majority of the new voters.
//!
//! If the leader fails during a change, the next leader finds the joint configuration in its log
//! and completes the change. If the joint configuration reached too few servers, it may be
//! truncated instead, and the change has no effect. Only one change runs at a time, and a leader
//! starts none until it has committed an entry of its own term.
//!
//! A new server must copy the whole log before it is useful, so it joins as a *learner*. A learner
//! receives all entries but does not count toward any quorum. The configuration also records
//! whether the learner will become a voter and which member it replaces, so any leader can promote
//! it once it has caught up.
//!
//! A server that loses its disk also loses its votes and acknowledged entries, so it returns as a
//! different member with a new *incarnation*. It joins as a learner. A single change then removes
//! the old incarnation and promotes the new one.
//!
//! A leader may remove itself. It counts as one of the old voters during joint consensus and toward
//! no quorum afterwards, but it remains the leader until a successor has its whole log. Conversely,
//! a server that is not a voter in its latest configuration may be the only server that has that
//! configuration. It must then be elected so that it can replicate the configuration. Like a leader
//! that removes itself, it does not count its own vote, and it then transfers leadership.
//!
//! # Leadership transfer (3.10)
//!
//! To transfer leadership, the leader rejects new proposals until the successor has its whole log
//! and all of that log is committed. It then tells the successor to start an election. Leader
//! stickiness would make the other servers deny their votes, so the vote request states that the
//! leader requested the election. In every other respect this is a normal election. If the
//! successor does not win, the only effect is a pause in writes.
//!
//! # Snapshots and log compaction (chapter 5)
//!
//! The log cannot grow without limit. Each server periodically writes its state machine to a
//! *snapshot* and discards the log entries that the snapshot covers. Servers do this independently
//! and in the background, from an immutable view of the state.
//!
//! If a follower needs entries that the leader has discarded, the leader offers it the snapshot.
//! The follower fetches the snapshot separately from the normal messages, makes it durable, and
//! continues with the entries after it.
//!
//! # Durability
//!
//! A server must make its state durable before it sends a message that depends on that state. It
//! writes its term and vote before it grants a vote, and it writes entries before it acknowledges
//! them. A candidate writes its own vote before it requests others. Most bugs in real Raft systems
//! violate this rule, so the API enforces it: [`Node`](node::Node) returns a write
//! ([`Append`](node::Append)) and holds back everything that depends on it until the caller reports
//! that the write is durable.
//!
//! A disk can also be slow or hang. A server applies committed entries without waiting for its own
//! disk, because a majority already has them. If a write of the leader takes an election timeout,
//! the leader transfers leadership to a faster voter. If there is none, it continues to lead.
//!
//! # Disk corruption
//!
//! Disks can lose data, for example through a flipped bit or an unreadable sector. A server that
//! truncated its log at the corrupt entry, or that simply copied the leader's log, could deny an
//! entry that it had acknowledged. That entry might then no longer be on a majority. Recovery
//! therefore depends on what is lost. The log stores the index, term and checksum of every entry
//! separately from its payload.
//!
//! - **If only payloads are corrupt**, the server still knows which entries it acknowledged. It
//!   votes, and it counts the damaged entries as present when it compares logs. It acknowledges and
//!   applies entries only below the first damaged one, and it does not start elections. It requests
//!   the damaged entries from the other servers, both the leader and the followers.
//! - **If more is lost**, the server cannot know what it acknowledged or how it voted. It does not
//!   start, and must be treated as if its disk had been wiped.
//!
//! If a majority of the servers loses all data, it is no longer possible to determine which writes
//! were acknowledged. An operator can then create a new cluster from the data of one server; see
//! [`QuorumLossRecovery`](storage::QuorumLossRecovery). This never happens automatically.
//!
//! # Guarantees
//!
//! - *Election safety*: each term has at most one leader.
//! - *Log matching*: two logs that contain the same position are identical up to that position.
//! - *Leader completeness*: a committed entry is in the log of every later leader.
//! - *State machine safety*: no two servers apply different commands at the same index.
//! - *Durability*: an acknowledged write is on the disks of a majority.
//! - *One outcome*: each proposal completes exactly once, as committed, refused (it never entered
//!   the log) or unknown. Each read completes exactly once, as confirmed or not confirmed.
//!   Membership changes and leadership transfers also complete exactly once.
//!
//! # Usage
//!
//! Implement [`StateMachine`] and [`Transport`], open a [`DataDir`](storage::DataDir), and pass
//! incoming messages and requests to a [`Driver`]. [`wire`] encodes the messages. The crate's
//! `README.md` lists the duties of a program that embeds it. `examples/counter.rs` runs three
//! servers in one process, and `examples/ledger.rs` runs them as processes that use TCP.
//!
//! # Reading order
//!
//! 1. [`node`]: the protocol, as a pure state machine without clocks, threads, files or sockets.
//! 2. [`storage`]: the data directory, which contains the server's identity and its log.
//! 3. [`bootstrap`]: how servers with empty data directories create a cluster or join one.
//! 4. [`replica`]: combines the node, log, snapshots and state machine, still without clocks or
//!    threads.
//! 5. [`driver`]: runs the replica in real time.
//!
//! # Non-goals
//!
//! - Lease-based reads without a quorum. They depend on synchronized clocks.
//! - Forwarding or retrying proposals inside this crate. The caller receives the outcome and
//!   decides what to do next.
//! - Single-server membership changes without joint consensus (4.2). One mechanism for all changes
//!   is easier to verify than two.
//! - Catching up a follower from another follower's log instead of from the leader's snapshot.
//!   Missing entries always come from the leader. Only damaged entries may come from any server.
//! - Multiple Raft groups, or splitting a group. A cluster has one log.
//!
//! `crates/raft/RULES.md` lists where this crate follows the dissertation, where it differs, and
//! which test covers each rule.

pub mod bootstrap;
mod bootstrap_runner;
pub mod driver;
pub mod node;
pub mod replica;
pub mod storage;
#[doc(hidden)]
pub mod takeover;
pub mod wire;

pub use bootstrap::ClusterId;
pub use bootstrap_runner::BootstrapRunner;
pub use bytes::Bytes;
pub use driver::{Driver, Input};
pub use replica::{Replica, Transport};
#[doc(hidden)]
pub use storage::state_machine::BackgroundWork;
pub use storage::state_machine::{SlowCommand, StateMachine, Undecodable};
