//! A server that keeps a request may do so in vain: it may be cut off from the others, which have
//! elected a leader that it cannot hear of. So a call that has no answer after the time of an
//! election asks the servers how they are, and goes to another one if that leads.
//!
//! Why a write may go there while the first server still has it: both copies carry the same session
//! and sequence. The first that is committed is applied. The other one finds the sequence answered,
//! or below the session's mark, or the session forgotten, and changes nothing. The server that was
//! left counts as one that did not answer, so after that only an answer to the write itself makes
//! the call's outcome certain. A change of the members has no session, and waits where it is.

use super::attempts::Retry;
use super::call::{Call, CallKind};
use super::options::Redirect;
use super::server_pool::{PooledConnection, ServerIndex};
use crate::wire::Request;
use std::pin::pin;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

impl Call<'_> {
    /// What `answer` gives, which a server was asked for at `asked`, unless the call leaves that
    /// server for another one that leads.
    pub(super) async fn unless_another_leads<T>(
        &self,
        pooled: &PooledConnection,
        asked: Instant,
        answer: impl Future<Output = T>,
    ) -> Result<T, Retry> {
        let mut answer = pin!(answer);
        let is_repeatable = self.kind.is_repeatable();
        let follows = self.inner.options.redirect == Redirect::Follow && pooled.others > 0;
        // A server is expected to take long for these.
        let is_slow = matches!(self.kind, CallKind::Read(Request::Watch(_)) | CallKind::Usage(..));
        if !is_repeatable || !follows || is_slow || self.is_stale_read() {
            return Ok(answer.await);
        }
        tokio::select! {
            biased;
            answer = answer.as_mut() => Ok(answer),
            leader = self.another_leader(pooled, asked) => {
                self.inner.pool.note_leader(leader);
                Err(self.unanswered(pooled, "another server has become the leader".to_owned()))
            }
        }
    }

    /// Looks for a leader beside the server that was asked, again and again after the time of an
    /// election.
    async fn another_leader(&self, pooled: &PooledConnection, asked: Instant) -> ServerIndex {
        let mut since = asked;
        loop {
            sleep_until(since + pooled.election_time()).await;
            let found = self.inner.diagnose(self.diagnosis_time()).await;
            if let Some(leader) = found.leader.filter(|leader| *leader != pooled.index) {
                return leader;
            }
            since = Instant::now();
        }
    }
}

impl PooledConnection {
    /// The longest that this server waits before it asks for votes.
    pub(super) fn election_time(&self) -> Duration {
        Duration::from_millis(self.connection.welcome.timing.election_max_ms.into())
    }
}
