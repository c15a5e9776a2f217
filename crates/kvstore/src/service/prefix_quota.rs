//! Refuses the writes that would exceed the quota of a prefix.
//!
//! Each write in flight reserves what it adds. No write waits for another one here, so a full
//! prefix delays nothing. A write that only fits if those in flight fail is refused.

use bytes::Bytes;

use super::authorize::is_retry;
use super::error::{Effect, ErrorKind, ServiceError};
use super::host::Host;
use super::request::Requester;
use super::state::Service;
use super::table::{Key, Origin};
use crate::config::format_size;
use crate::store::Keys;
use crate::store::auth::Need;
use crate::store::prefix_quota::Limit;

#[inline]
pub(super) fn has_prefix_quotas(host: &impl Host) -> bool {
    host.store().is_some_and(|store| !store.quotas().is_empty())
}

impl<R: Requester> Service<R> {
    /// Reserves what a command adds to the prefixes that have a quota, or refuses the command.
    #[inline]
    pub(super) fn check_prefix_quotas(
        &mut self,
        host: &impl Host,
        key: Key,
    ) -> Result<(), ServiceError> {
        if has_prefix_quotas(host) { self.reserve_prefixes(host, key) } else { Ok(()) }
    }

    #[inline(never)]
    fn reserve_prefixes(&mut self, host: &impl Host, key: Key) -> Result<(), ServiceError> {
        let pending = &self.table[key];
        let (Some(proposal), Some(store)) = (pending.proposal(), host.store()) else {
            return Ok(());
        };
        let writes = match proposal.is_large {
            true => proposal.checked_values.as_ref().and_then(|it| it.get()?.clone().ok()?),
            false => {
                let Some(command) = proposal.decode() else { return Ok(()) };
                store.prefix_writes(&pending.request.caller, &command.mutation)
            }
        };
        let error = match writes.map(|writes| self.table.prefixes.reserve(store, key, writes)) {
            Some(Ok(())) => return Ok(()),
            Some(Err((prefix, limit))) => refusal(&prefix, limit),
            None => ServiceError::not_applied(
                ErrorKind::Overloaded,
                "the leader lacks a part of this large write; retry",
            ),
        };
        self.effect_of_quota_refusal(host, key).map_or(Ok(()), |it| Err(error.with_effect(it)))
    }

    /// Returns `None` if the request must not be refused. The store denies a caller without
    /// permission, who must not learn of the quota, and the retry of a write that was applied must
    /// get its result.
    #[cold]
    fn effect_of_quota_refusal(&self, host: &impl Host, key: Key) -> Option<Effect> {
        let pending = &self.table[key];
        let command = pending.proposal()?.decode()?;
        let need = Need::Command(&command.mutation, &[]);
        host.store()?.authorize(&pending.request.caller, need).ok()?;
        // A server that forwards a write knows its earlier attempts itself.
        (!is_retry(host, &pending.request)).then(|| match pending.origin {
            Origin::Local(_) if pending.attempts.is_none() => self.effect_of_refusal(key),
            _ => Effect::NotApplied,
        })
    }
}

#[cold]
fn refusal(prefix: &Bytes, limit: Limit) -> ServiceError {
    let limit = match limit {
        Limit::Bytes(bytes) => format_size(bytes),
        Limit::Keys(1) => "1 key".to_owned(),
        Limit::Keys(keys) => format!("{keys} keys"),
    };
    let message = format!(
        "the write exceeds the quota of the prefix {} ({limit})\ndelete keys with that prefix, or \
         raise its quota; see `kvctl quota list`",
        Keys::Key(prefix.clone())
    );
    ServiceError::not_applied(ErrorKind::PrefixQuota, message)
}
