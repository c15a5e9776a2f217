//! Requests are allowed and denied as the model of users and permissions says. The model itself
//! checks each applied command; this file checks what clients are told.
//!
//! The *lifetime* of a request covers all states from the highest commit index at its start until
//! its response. For a stale read or a leadership transfer, it starts at the server's own state. A
//! request may be allowed or denied only if the model agrees in some state of its lifetime.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use kvstore::store::Applied;
use kvstore::store::auth::Caller;
use raft::node::{Index, Node};

use super::Broken;
use model::{DENIED_STAYS, Right, StoreModel};

const NOT_ALLOWED: &str = "no request is allowed without permission";
const NOT_DENIED: &str = "no permitted request is denied";
const NOT_RENEWED: &str = "a denied keep-alive renews nothing";
const NOT_RESTORED: &str = "a restart restores no permission";

/// Precedes the number of a user's write in the values that it sets.
const MARK: &[u8] = b"user write ";

/// The situations that must occur in some run, by their names in the report.
const NAMES: [&str; 16] = [
    "auth_read_allowed",
    "auth_read_denied",
    "auth_write_allowed",
    "auth_write_denied",
    "auth_lease_request_allowed",
    "auth_lease_request_denied",
    "auth_operator_request_allowed",
    "auth_operator_request_denied",
    "auth_denied_after_a_revocation",
    "auth_changed_during_a_request",
    "auth_retry_denied",
    "auth_denied_write_not_applied",
    "auth_denied_keep_alive_at_the_leader",
    "auth_stale_read_during_a_replay",
    "auth_stale_read_after_a_restart",
    "auth_loaded_from_a_snapshot",
];

/// How often each situation occurred.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AuthCounts([u64; NAMES.len()]);

impl AuthCounts {
    pub(crate) fn add_if(&mut self, name: &str, has_occurred: bool) {
        if has_occurred {
            self.0[NAMES.iter().position(|it| *it == name).expect("the counter is listed")] += 1;
        }
    }

    /// The counts, by their names in the report.
    pub(crate) fn named(self) -> impl Iterator<Item = (&'static str, u64)> {
        NAMES.into_iter().zip(self.0)
    }
}

/// A request, as far as permissions are concerned.
#[derive(Clone, Debug)]
pub(crate) struct Claim {
    /// The first word of its counters, such as `read`.
    pub(crate) kind: &'static str,
    pub(crate) caller: Caller,
    pub(crate) rights: Vec<Right>,
    /// It must not be decided on a state before this index.
    pub(crate) since: Index,
}

impl Claim {
    fn holds_at(&self, model: &StoreModel, index: Index) -> bool {
        model.authorize(index, &self.caller, &self.rights).is_ok()
    }

    /// Whether the model permits the request in some state of its lifetime so far.
    pub(crate) fn held_once(&self, model: &StoreModel) -> bool {
        model.states_since(self.since).any(|index| self.holds_at(model, index))
    }
}

/// How far a server has applied entries that are on its disk.
#[derive(Clone, Copy, Debug, Default)]
struct Replay {
    before_restart: Index,
    highest: Index,
}

#[derive(Debug, Default)]
pub(crate) struct AuthChecks {
    replays: BTreeMap<usize, Replay>,
    /// The numbers of the writes that were reported as denied and not applied.
    denied: BTreeSet<u64>,
    pub(crate) counts: AuthCounts,
}

/// The value that the write with this number sets.
pub(crate) fn marked_value(write: u64) -> Bytes {
    [MARK, format!("{write};").as_bytes()].concat().into()
}

fn write_in(command: &[u8]) -> Option<u64> {
    let start = command.windows(MARK.len()).position(|it| it == MARK)? + MARK.len();
    let digits = command[start..].split(|byte| *byte == b';').next()?;
    std::str::from_utf8(digits).ok()?.parse().ok()
}

impl AuthChecks {
    /// A server has carried out a request. `view` is the index of the state that a read returns.
    pub(crate) fn on_allowed(
        &mut self,
        model: &StoreModel,
        claim: &Claim,
        view: Option<Index>,
    ) -> Result<(), Broken> {
        let is_enforced = model.auth.at(claim.since).1.is_enabled;
        self.counts.add_if(&format!("auth_{}_allowed", claim.kind), is_enforced);
        let is_permitted = claim.held_once(model);
        if is_permitted && view.is_none_or(|index| claim.holds_at(model, index)) {
            return Ok(());
        }
        let users = model.auth.at(view.unwrap_or(claim.since));
        Err(Broken::new(NOT_ALLOWED, format!("{claim:?} was allowed under {users:?}")))
    }

    /// A server has denied a request.
    pub(crate) fn on_denied(&mut self, model: &StoreModel, claim: &Claim) -> Result<(), Broken> {
        self.counts.add_if(&format!("auth_{}_denied", claim.kind), true);
        let (changed_at, users) = model.auth.at(claim.since);
        let held_before = claim.holds_at(model, Index(changed_at.0.saturating_sub(1)));
        let holds_first = claim.holds_at(model, claim.since);
        self.counts.add_if("auth_denied_after_a_revocation", held_before && !holds_first);
        self.counts.add_if("auth_changed_during_a_request", holds_first);
        if model.states_since(claim.since).all(|index| claim.holds_at(model, index)) {
            return Err(Broken::new(NOT_DENIED, format!("{claim:?} was denied under {users:?}")));
        }
        Ok(())
    }

    /// A client was told that no attempt of this write is ever applied.
    pub(crate) fn on_write_denied(&mut self, write: u64) {
        self.counts.add_if("auth_denied_write_not_applied", self.denied.insert(write));
    }

    /// Compares the denied writes with the commands that were carried out.
    pub(crate) fn check_denied<'a>(
        &self,
        applied: impl Iterator<Item = (Index, &'a Bytes, Applied)>,
    ) -> Result<(), Broken> {
        for (index, command, _) in applied.take_while(|_| !self.denied.is_empty()) {
            if let Some(write) = write_in(command).filter(|it| self.denied.contains(it)) {
                let what = format!("write {write} was reported as denied, and applied at {index}");
                return Err(Broken::new(DENIED_STAYS, what));
            }
        }
        Ok(())
    }

    /// A keep-alive without permission has reached a leader. The lease had the time `before` left
    /// until then, and has the time `after` left now.
    pub(crate) fn on_forbidden_keep_alive(
        &mut self,
        claim: &Claim,
        (before, after): (Duration, Duration),
    ) -> Result<(), Broken> {
        self.counts.add_if("auth_denied_keep_alive_at_the_leader", true);
        if after <= before {
            return Ok(());
        }
        Err(Broken::new(NOT_RENEWED, format!("{claim:?} turns {before:?} into {after:?}")))
    }

    /// A server starts. Only an intact disk must remember what the server had applied.
    pub(crate) fn on_started(&mut self, server: usize, node: &Node, is_intact: bool) {
        let replay = self.replays.entry(server).or_default();
        replay.highest = if is_intact { replay.highest.min(node.last().index) } else { Index(0) };
        replay.before_restart = replay.highest;
    }

    /// A server's turn is over. Returns whether its users are older than before its restart.
    pub(crate) fn on_turn(&mut self, model: &StoreModel, server: usize, node: &Node) -> bool {
        let replay = self.replays.entry(server).or_default();
        replay.highest = replay.highest.max(node.applied().min(node.durable()));
        node.applied() < model.auth.at(replay.before_restart).0
    }

    /// A server serves a stale read from the state at `view`.
    pub(crate) fn on_stale_read(
        &mut self,
        model: &StoreModel,
        server: usize,
        view: Index,
    ) -> Result<(), Broken> {
        let before = self.replays.get(&server).map_or(Index(0), |it| it.before_restart);
        let (changed_at, _) = model.auth.at(before);
        self.counts.add_if("auth_stale_read_after_a_restart", changed_at.0 > 0);
        if view >= *changed_at {
            return Ok(());
        }
        let what = format!(
            "s{} serves a stale read at {view}, but had applied the change of users at \
             {changed_at} before its restart",
            server + 1
        );
        Err(Broken::new(NOT_RESTORED, what))
    }
}
