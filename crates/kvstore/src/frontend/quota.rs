//! Lists and changes the quotas of prefixes.

use std::time::Duration;

use super::handle::Handle;
use crate::service::{Caller, Effect, ErrorKind, Scope, ServiceError};
use crate::store::auth::Need;
use crate::store::prefix_quota::{QUOTAS_MAX, QuotaChange, QuotaStatus};
use crate::store::{Extension, FeatureLevel, Keys, View};
use crate::wire::Consistency;
use crate::wire::quota::QuotaReport;

fn readable_quotas(view: &View, caller: &Caller) -> Vec<QuotaStatus> {
    let may_read = |it: &&QuotaStatus| {
        view.authorize(caller, Need::Read(&[Keys::Prefix(it.quota.prefix.clone())])).is_ok()
    };
    view.quotas().iter().filter(may_read).cloned().collect()
}

impl Handle {
    /// The quotas that the caller may read, from this server's own store. It needs no leader.
    ///
    /// # Errors
    /// As for [`read`](Self::read).
    pub async fn local_quotas(
        &self,
        caller: Caller,
        timeout: Duration,
    ) -> Result<Vec<QuotaStatus>, ServiceError> {
        let needs = (Consistency::Stale, FeatureLevel::BASE);
        let view = self.read(caller.clone(), needs, Scope::AnyUser, timeout).await?;
        Ok(readable_quotas(&view, &caller))
    }

    /// Makes a change, which needs the role `root`. Returns the quotas that the caller may read.
    ///
    /// # Errors
    /// As for [`call`](Self::call), or the change is impossible.
    pub async fn quotas(
        &self,
        caller: Caller,
        change: Option<QuotaChange>,
        timeout: Duration,
    ) -> Result<QuotaReport, ServiceError> {
        let deadline = self.now() + timeout;
        let time_left = || deadline.saturating_sub(self.now());
        let list = async |level| {
            let needs = (Consistency::Linearizable, level);
            let view = self.read(caller.clone(), needs, Scope::AnyUser, time_left()).await?;
            Ok::<_, ServiceError>(readable_quotas(&view, &caller))
        };
        let Some(change) = change else { return list(FeatureLevel::BASE).await.map(QuotaReport) };
        // An older leader cannot decode the command, so its error would not name the level.
        let before = list(FeatureLevel::PURGE).await?;
        let command = Extension::Quota(change.clone()).to_bytes(None);
        self.write(caller.clone(), command, time_left()).await?;
        let after = list(FeatureLevel::BASE).await.map_err(|it| it.with_effect(Effect::Unknown))?;
        let is_in =
            |quotas: &[QuotaStatus]| quotas.iter().any(|it| it.quota.prefix == change.prefix());
        let problem = match change {
            QuotaChange::Set(_) if !is_in(&after) && after.len() == QUOTAS_MAX => {
                format!("there are {QUOTAS_MAX} quotas already; remove one first")
            }
            QuotaChange::Remove(_) if !is_in(&before) => {
                "this prefix has no quota; see `kvctl quota list`".to_owned()
            }
            _ => return Ok(QuotaReport(after)),
        };
        Err(ServiceError::not_applied(ErrorKind::Invalid, problem))
    }
}
