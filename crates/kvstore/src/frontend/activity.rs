//! Collects what the clients of all members do.

use std::time::Duration;

use tokio::time::sleep;

use super::handle::Handle;
use crate::service::{
    Admin, Caller, ErrorKind, Inspection, Operation, Overview, PeerReports, Report, ResponseBody,
    Scope, ServiceError,
};
use crate::wire::activity::ClusterActivity;

/// The first pause before the members' reports are looked for. Each further one is longer.
const PAUSE_FIRST: Duration = Duration::from_millis(4);

impl Handle {
    /// Returns the reports of the members that respond in time. It needs no leader.
    ///
    /// # Errors
    /// As for [`call`](Self::call). The caller needs the role `root`.
    pub async fn activity(
        &self,
        caller: Caller,
        timeout: Duration,
    ) -> Result<ClusterActivity, ServiceError> {
        // If a leader responds, the check includes every acknowledged change of permissions.
        if self.state().has_leader {
            let wait = self.election_timeout().min(timeout / 2);
            if let Err(error) = self.read_auth(caller.clone(), Scope::Root, wait).await
                && matches!(error.kind, ErrorKind::Auth(_))
            {
                return Err(error);
            }
        }
        let deadline = self.now() + Overview::WAIT_MAX;
        let (mut reports, mut pause) = (PeerReports::Request, PAUSE_FIRST);
        loop {
            let inspect = Operation::Admin(Box::new(Admin::Inspect(Inspection::Activity(reports))));
            let response = match reports {
                PeerReports::Request => self.call(caller.clone(), inspect, timeout).await?,
                _ => self.call_unrecorded(caller.clone(), inspect, (self.now(), timeout)).await?,
            };
            if let ResponseBody::Report(report) = response.body
                && let Report::Activity { report, is_awaited } = *report
                && (!is_awaited || self.now() >= deadline)
            {
                return Ok(report);
            }
            sleep(pause.min(deadline.saturating_sub(self.now()))).await;
            (reports, pause) = (PeerReports::Cached, pause.saturating_mul(2));
        }
    }
}
