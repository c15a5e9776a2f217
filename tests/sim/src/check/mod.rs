//! What judges a run: invariants that hold after every event, one file for each, and the history
//! of what clients were told. None of them knows how a run comes about; they see what an omniscient
//! observer sees.

pub mod acknowledgements;
pub mod agreement;
pub(crate) mod auth;
pub(crate) mod client_urls;
pub mod committed;
pub mod configurations;
pub mod damage;
pub mod durability;
pub mod durable_prefix;
pub mod elections;
pub(crate) mod forwarding;
pub mod leaders;
pub(crate) mod leases;
pub(crate) mod levels;
pub(crate) mod locks;
pub mod log_matching;
pub(crate) mod lost_log;
pub(crate) mod past;
pub mod progress;
pub(crate) mod quota;
pub mod reads;
pub mod refusals;
pub(crate) mod reservations;
pub(crate) mod retention;
pub mod retirement;
pub(crate) mod selections;
pub mod transfers;
pub(crate) mod watches;

use std::collections::BTreeSet;
use std::fmt;

use model::Mismatch;

/// The names of all invariants.
pub const INVARIANTS: [&str; 121] = [
    "a checkpoint keeps the TTL",
    "a command has the model's verdict",
    "a contender gets its lock",
    "a damaged frame is refused",
    "a denied keep-alive renews nothing",
    "a denied write is never applied",
    "a former holder does not write",
    "a forwarded write is applied once",
    "a forwarded write is reported truthfully",
    "a healthy leader leads on",
    "a held level does not rise",
    "a holder has time to reconnect",
    "a joiner gets its reserved place",
    "a leader counts entries of its own term",
    "a leader counts what it was told",
    "a leader has a quorum's votes",
    "a damaged value is not served",
    "a rolled-back majority waits for all voters",
    "a rolled-back minority costs no quorum",
    "deletes free a full disk",
    "a leader votes",
    "a lease ends in one revision",
    "a lease outlasts its validity",
    "a live connection carries nothing twice",
    "a lock has one holder",
    "a member change is reported truthfully",
    "a member has its reserved role",
    "a member is where the log says",
    "a member keeps its number",
    "a member that may be wrong serves nothing",
    "a message is for one life",
    "a mismatch is found and resolved",
    "a part belongs to its snapshot",
    "a read sees what was committed",
    "a request ends once",
    "a request is carried out once",
    "a reservation is claimed once",
    "URLs last as long as their address",
    "a reservation lasts until it is claimed or removed",
    "a restart restores no permission",
    "a restored cluster waits for its voters",
    "a selection follows the model",
    "a session has one owner",
    "a session knows what is open",
    "a snapshot has the version of its level",
    "a prefix stays within its quota",
    "a quota refuses only the growth of its prefix",
    "a sound disk serves",
    "a sound disk starts",
    "a transaction has one revision",
    "a transaction keeps its results",
    "a watcher catches up",
    "a watcher gets each revision once",
    "acknowledged is durable",
    "an abandoned lease expires",
    "an alarm lasts until it is cleared",
    "an alarm refuses exactly its writes",
    "client URLs are the member's own",
    "client URLs converge",
    "cold restart",
    "committed is durable",
    "committed is immutable",
    "compacted only if it is",
    "compaction keeps its revision",
    "election safety",
    "elections end",
    "an election isolates nobody",
    "isolation ends",
    "isolation is noticed",
    "history begins with the level",
    "history comes within its limits",
    "keys stay within the quota",
    "leader append-only",
    "leader completeness",
    "linearizability",
    "liveness",
    "log matching",
    lost_log::FLOOR_IS_TRUE,
    lost_log::LOSS_IS_NOTICED,
    lost_log::REMOVAL_IS_NOTICED,
    "match index within the durable prefix",
    "monotonic progress",
    "no command above a member's level",
    "no compaction before a limit",
    "no election while bytes flow",
    "no lease expires early",
    NO_PANIC,
    "no permitted request is denied",
    "no request is allowed without permission",
    "no revision or term is used again",
    "no start is counted twice",
    "one cluster",
    "one vote per term",
    "only a whole message confirms a read",
    "only keys fill the quota",
    "progress is not ahead of an event",
    "replication uses the link",
    "requests keep their stages",
    crate::slow_disks::GIVES_WAY,
    crate::slow_disks::NO_DELAY,
    crate::slow_disks::NO_FLAPPING,
    crate::slow_disks::PREFERRED_LEADS,
    crate::slow_disks::PURGED,
    crate::slow_disks::SLOW_CLUSTER_SERVES,
    "service",
    "state machine safety",
    "the last configuration counts",
    "the level rises",
    "the newest copy survives a rollback",
    "the past does not change",
    "the store follows the model",
    "the wire",
    "tokens rise",
    "two histories are never merged",
    "watchers have time to read a large delete",
    "what is acknowledged is the leader's",
    "what is damaged is not acknowledged",
    "what is durable is in the log",
    "what is refused does not happen",
    "what was durable stays",
    "whoever takes over holds the leader's log",
];

/// Whatever comes, production code does not panic.
pub const NO_PANIC: &str = "no panic";

/// An invariant that does not hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broken {
    /// The invariant's name.
    pub invariant: &'static str,
    /// What was seen.
    pub what: String,
}

impl Broken {
    /// It was seen that `what`.
    ///
    /// # Panics
    /// [`INVARIANTS`] does not list it.
    pub fn new(invariant: &'static str, what: impl Into<String>) -> Broken {
        assert!(INVARIANTS.contains(&invariant), "`{invariant}` is missing among the invariants");
        Broken { invariant, what: what.into() }
    }

    /// Whether it is the same failure. Panics are told from each other by their places, which
    /// stand before what they say.
    pub fn is_like(&self, other: &Broken) -> bool {
        let place = |broken: &Broken| broken.what.split(' ').next().map(str::to_owned);
        self.invariant == other.invariant
            && (self.invariant != NO_PANIC || place(self) == place(other))
    }
}

impl From<Mismatch> for Broken {
    fn from(mismatch: Mismatch) -> Broken {
        Broken::new(mismatch.invariant, mismatch.what)
    }
}

impl fmt::Display for Broken {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.invariant, self.what)
    }
}

/// Which invariants count. All do, unless somebody wants to see what escapes without one of them.
#[derive(Clone, Debug, Default)]
pub struct Switches {
    off: BTreeSet<String>,
}

impl Switches {
    /// All invariants count but those of these names.
    pub fn without(names: impl IntoIterator<Item = String>) -> Switches {
        Switches { off: names.into_iter().collect() }
    }

    /// Lets go of an invariant that is switched off.
    ///
    /// # Errors
    /// One that counts is broken.
    pub fn judge(&self, result: Result<(), impl Into<Broken>>) -> Result<(), Broken> {
        result.map_err(Into::into).or_else(|broken| match self.off.contains(broken.invariant) {
            true => Ok(()),
            false => Err(broken),
        })
    }
}
