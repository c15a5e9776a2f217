//! Serves a request from this server's state, once it is confirmed or if it needs no confirmation.

use std::time::Duration;

use raft::replica::Token;

use super::error::{ErrorKind, ServiceError};
use super::host::Host;
use super::lease::Served;
use super::request::{Access, Admin, Operation, Requester};
use super::response::ResponseBody;
use super::stage::Stage;
use super::state::Service;
use super::table::Key;
use super::{admin, authorize, lease, refusal};
use crate::store::Revision;
use crate::store::auth::{AuthError, Caller};

/// The maximum number of requests that wait for a revision.
const REVISION_WAITS_MAX: usize = 1 << 16;

impl<R: Requester> Service<R> {
    /// Authorizes a running request, and responds to it. A write continues instead.
    pub(super) fn serve(&mut self, host: &mut impl Host, now: Duration, key: Key) {
        let request = &self.table[key].request;
        if let Err(error) = refusal::check_quarantine_for(host, &request.operation) {
            return self.conclude(host, now, key, Err(error));
        }
        if let Err(error) = authorize::check(host, request) {
            return self.deny(host, now, key, error);
        }
        // A joiner may have admitted the read before its log said that its cluster awaits members.
        if let Some(why) = host.node().and_then(|it| refusal::awaited_members(it.configuration()))
            && request.operation.access() != Access::Local
        {
            let error = refusal::not_ready(host, why);
            return self.conclude(host, now, key, Err(error));
        }
        let result = match &request.operation {
            Operation::Read { level, .. } => match host.store() {
                Some(store) if *level <= store.level() => Ok(ResponseBody::View(self.view(store))),
                Some(_) => Err(refusal::level_too_low(host, *level)),
                None => Err(refusal::state_missing(host)),
            },
            Operation::WaitForRevision(revision) => {
                return self.serve_revision(host, now, key, *revision);
            }
            Operation::Lease(subject) => match lease::serve(host, subject, now) {
                Served::Done(result) => result,
                Served::AwaitsReset => return self.wait(host, key, Stage::AwaitsReset),
                Served::NotLeader => return self.dispatch(host, now, key),
            },
            Operation::Admin(admin) => match **admin {
                Admin::Inspect(inspection) => host.inspect(inspection).map(|mut report| {
                    authorize::hide_keys(host, &request.caller, &mut report);
                    ResponseBody::Report(Box::new(report))
                }),
                Admin::Purge => {
                    host.purge();
                    self.current_view(host)
                }
                Admin::Credentials => self.current_view(host),
                Admin::Snapshot(_) => admin::snapshot(host),
                Admin::Cluster(_) => {
                    self.cluster_report(host, now).map(|it| ResponseBody::Cluster(Box::new(it)))
                }
                Admin::ChangeMembers(_)
                | Admin::ChangeByNumber(_)
                | Admin::TransferLeadership(_) => return self.start_change(host, now, key),
            },
            Operation::Propose(_) => return self.dispatch(host, now, key),
        };
        self.conclude(host, now, key, result);
    }

    /// Ends a request that this server's state does not allow. A token that another member has just
    /// issued may be unknown here, so a stale read with it starts again as a linearizable one.
    #[cold]
    fn deny(&mut self, host: &mut impl Host, now: Duration, key: Key, error: ServiceError) {
        let request = &mut self.table[key].request;
        if error.kind == ErrorKind::Auth(AuthError::InvalidLogin)
            && host.node().is_some_and(|node| node.leader().is_some())
            && matches!(request.caller, Caller::Token(_))
            && request.operation.require_freshness()
        {
            return self.dispatch(host, now, key);
        }
        let is_retry = authorize::is_retry(host, request);
        let error = if is_retry { AuthError::RetryDenied.into() } else { error };
        self.conclude(host, now, key, Err(error));
    }

    /// Starts a membership change or a transfer that is confirmed and authorized.
    fn start_change(&mut self, host: &mut impl Host, now: Duration, key: Key) {
        if self.table[key].is_cancelled() {
            return drop(self.detach(key));
        }
        let started = self.check_serving(host).and_then(|()| {
            let Some(change) = self.table[key].request.operation.numbered_change() else {
                return self.replicate(host, key, 0).map(|()| None);
            };
            let unchanged = self.member_changes.start(host, now, Token(key as u64), change)?;
            if unchanged.is_none() {
                self.table.set_stage(key, Stage::Replicating { reserved: 0 });
            }
            Ok(unchanged)
        });
        if let Some(result) = started.transpose() {
            self.conclude(host, now, key, result.map(ResponseBody::MembersChanged));
        }
    }

    /// Responds to a wait for `revision` if it is over, and continues the wait otherwise.
    pub(super) fn serve_revision(
        &mut self,
        host: &mut impl Host,
        now: Duration,
        key: Key,
        revision: Revision,
    ) {
        let is_behind = host.store().is_some_and(|store| store.revision() < revision);
        let checked = refusal::check_quarantine(host)
            .and_then(|()| if is_behind { self.check_serving(host) } else { Ok(()) });
        let result = match checked {
            Err(error) => Err(error),
            Ok(()) if !is_behind || now >= self.table[key].request.deadline => {
                self.current_view(host)
            }
            Ok(()) if self.table.queues().revision.len() >= REVISION_WAITS_MAX => {
                let message = format!(
                    "too many requests are waiting for a revision (limit {REVISION_WAITS_MAX}); \
                     retry later"
                );
                Err(ServiceError::not_applied(ErrorKind::Overloaded, message))
            }
            Ok(()) => {
                self.wait(host, key, Stage::AwaitsRevision(revision));
                return self.watching.on_wait(host, now);
            }
        };
        self.end(host, key, result);
    }

    fn current_view(&mut self, host: &impl Host) -> Result<ResponseBody, ServiceError> {
        let view = host.store().map(|store| ResponseBody::View(self.view(store)));
        view.ok_or_else(|| refusal::state_missing(host))
    }
}
