//! What holds between any two calls of the service. The simulator checks it after each call.

use std::collections::{BTreeMap, BTreeSet};

use super::request::Requester;
use super::stage::Stage;
use super::state::Service;
use super::table::{Origin, Pending};

fn ensure(holds: bool, invariant: &'static str) -> Result<(), &'static str> {
    if holds { Ok(()) } else { Err(invariant) }
}

impl<R: Requester> Service<R> {
    /// Checks the requests in flight. It takes time in proportion to their number.
    ///
    /// # Errors
    /// The invariant that does not hold.
    pub fn check_invariants(&self) -> Result<(), &'static str> {
        let table = &self.table;
        table.iter().try_for_each(|(_, pending)| check_request(pending))?;
        ensure(*table.queues() == table.derive_queues(), "queues and sums follow from stages")?;

        let mut unadmitted =
            table.keys_where(|it| matches!(it.stage(), Stage::AwaitsAdmission { .. }));
        let mut queued = Vec::from_iter(self.admission.queue.iter().copied());
        unadmitted.sort_unstable();
        queued.sort_unstable();
        ensure(queued == unadmitted, "the fair queue has exactly the writes that await admission")?;

        let may_hold_quota = |key| {
            let stage = table.find(key).map(Pending::stage);
            matches!(stage, Some(Stage::AwaitsQuota | Stage::Replicating { .. }))
        };
        ensure(
            table.prefixes.holders().all(may_hold_quota),
            "only a write that has passed the check of prefixes holds their quota",
        )?;

        let forwarded = || table.iter().filter(|(_, pending)| pending.attempts.is_some());
        let tags = forwarded().filter_map(|(key, it)| Some((key, it.proposal()?.session?)));
        let open = BTreeMap::from_iter(tags.map(|(key, tag)| ((tag.session, tag.sequence), key)));
        ensure(
            *self.forwarder.sessions.open_writes() == open,
            "a sequence number is open for exactly as long as its write is in flight",
        )?;
        let serials = BTreeMap::from_iter(forwarded().map(|(key, it)| (it.serial(), key)));
        ensure(
            self.forwarder.sent.iter().all(|(serial, key)| serials.get(serial) == Some(key)),
            "a response of the leader can reach only the request that it belongs to",
        )?;

        let proposing = table.iter().filter_map(|(_, pending)| match &pending.origin {
            Origin::ClientUrls(member) => Some(**member),
            _ => None,
        });
        ensure(
            BTreeSet::from_iter(proposing) == self.publisher.proposing,
            "the publisher waits only for proposals that are in flight",
        )
    }
}

fn check_request<R>(pending: &Pending<R>) -> Result<(), &'static str> {
    let (stage, is_forwarded) = (pending.stage(), pending.attempts.is_some());
    ensure(!matches!(stage, Stage::Running), "every request waits for something")?;
    ensure(
        !matches!(pending.origin, Origin::Ended) || stage.is_with_replica(),
        "a request that has ended stays only until the replica completes it",
    )?;
    ensure(
        !is_forwarded || matches!(pending.origin, Origin::Local(_)),
        "only a request of a front end is forwarded",
    )?;
    match stage {
        Stage::AwaitsAdmission { .. } => {
            ensure(!is_forwarded, "a write has no attempt before its admission")?;
        }
        Stage::AwaitsAttempt | Stage::AwaitsResult { .. } => {
            ensure(is_forwarded, "only a forwarded request has attempts")?;
        }
        _ => {}
    }
    let lacks_session = pending.proposal().is_some_and(|it| it.session.is_none());
    ensure(
        !(is_forwarded && pending.may_be_applied() && lacks_session),
        "a forwarded command that may be applied has a session",
    )
}
