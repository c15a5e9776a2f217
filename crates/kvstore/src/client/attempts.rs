//! What the attempts of one call have established so far, and what the call does next.

use super::error::ClientError;
use super::server_pool::{HintResult, PooledConnection, ServerIndex, ServerPool};
use super::session::{OpenRequest, RequestId};
use super::stream_link::StreamLink;
use crate::store::auth::AuthError;
use crate::wire::auth::AuthResponse;
use crate::wire::{Frame, FrameError, LeaderHint, Response};

/// What the attempts of a call have come to so far.
#[derive(Debug, Default)]
pub(super) struct Attempts {
    /// The place of the write in the session; given up when the call ends.
    pub(super) open: Option<OpenRequest>,
    /// The name of the write.
    pub(super) request: Option<RequestId>,
    /// The server that was asked and has not answered yet.
    pub(super) in_flight: Option<String>,
    /// Why the latest attempt came to nothing.
    pub(super) why: String,
    /// What goes on delivering the answer to a scan.
    pub(super) stream_link: Option<Box<StreamLink>>,
    /// How often a server was chosen whose program does not understand the request.
    pub(super) outdated_met: usize,
    /// Servers that may have seen the request and did not answer it.
    pub(super) unanswered: Vec<String>,
    /// Some server answered that it has no leader, or is none.
    pub(super) met_no_leader: bool,
    /// Servers that answered that they have no leader, since this call last paused.
    leaderless: Vec<ServerIndex>,
    /// The server to which this call was last redirected.
    followed: Option<ServerIndex>,
    /// The latest refusal that was worth another attempt.
    pub(super) refusal: Option<Box<ClientError>>,
    /// How many sessions were not accepted.
    pub(super) sessions_lost: u32,
    /// How many connections ended under the request.
    pub(super) connections_lost: u32,
    /// The servers on which this call has logged in again.
    pub(super) logged_in_again: Vec<ServerIndex>,
    /// The caller knows the name of the write, which was never sent before this call.
    pub(super) is_first_use: bool,
}

impl Attempts {
    /// Before the first attempt of this call. The request may have a name: one that was reserved
    /// for it, or that of earlier attempts.
    pub(super) fn at(request: Option<RequestId>, reserved: Option<OpenRequest>) -> Attempts {
        let is_first_use = reserved.is_some();
        Attempts { request, open: reserved, is_first_use, ..Attempts::default() }
    }

    /// Notes, once for each server, that it may have seen the request and did not answer it.
    pub(super) fn note_unanswered(&mut self, server: String) {
        if !self.unanswered.contains(&server) {
            self.unanswered.push(server);
        }
    }

    /// A server says that another one leads, or that it does not lead itself.
    pub(super) fn follow(
        &mut self,
        pool: &ServerPool,
        from: ServerIndex,
        hint: Option<&LeaderHint>,
    ) -> Retry {
        self.met_no_leader = true;
        match pool.follow(from, hint) {
            // A follower may take longer than its leader to notice that they are cut off from each
            // other.
            HintResult::Followed(leader) if self.leaderless.contains(&leader) => {
                self.leaderless.clear();
                pool.forget_leader(leader);
                Retry::AfterPause
            }
            // While the leader checks the password of a new connection, calls return to a follower.
            HintResult::Followed(leader) if self.followed.replace(leader) == Some(leader) => {
                Retry::AfterPause
            }
            HintResult::Followed(_) => Retry::AtOnce,
            HintResult::Stale => {
                pool.note_late(from);
                Retry::AfterPause
            }
        }
    }

    /// A server has no leader. It may be cut off from the others, so they are asked before this
    /// call waits.
    pub(super) fn leave(&mut self, pool: &ServerPool, pooled: &PooledConnection) -> Retry {
        self.met_no_leader = true;
        // The next leader may serve the call, however often an outdated server is met until then.
        self.outdated_met = 0;
        pool.forget_leader(pooled.index);
        pool.note_late(pooled.index);
        self.leaderless.push(pooled.index);
        if self.leaderless.len() <= pooled.others {
            return Retry::OtherServer;
        }
        self.leaderless.clear();
        Retry::AfterPause
    }
}

/// How the search for an answer ended.
#[derive(Debug)]
pub(super) enum CallResult {
    /// With an answer.
    Answered(Response),
    /// With the response to a request about users and roles.
    Auth(Result<AuthResponse, AuthError>),
    /// With a frame of the [kind](super::call::CallKind::report_kind) that the call expects.
    Report(Frame),
    /// With an error of one attempt, to be joined with what the others have come to.
    Failed(ClientError),
    /// With an error that holds for all attempts.
    Settled(ClientError),
    /// No server can be reached, and that will not change.
    Unreachable,
    /// With the caller's time.
    Deadline,
}

/// What to do after an attempt.
#[derive(Debug)]
pub(super) enum Retry {
    Stop(CallResult),
    /// Try again at once.
    AtOnce,
    /// Try again at once, with another server if there is one.
    OtherServer,
    /// The same after a pause.
    AfterPause,
    /// Try again after a pause, with the same server.
    SameServerAfterPause,
    /// The same, but the server has too much to do: every request that it need not refuse helps.
    SameServerAfterLongPause,
}

impl Retry {
    /// The request does not fit into a frame.
    pub(super) fn too_long(error: &FrameError) -> Retry {
        Retry::Stop(CallResult::Failed(match *error {
            FrameError::TooLong { frame_bytes, frame_bytes_max } => {
                ClientError::TooLarge { bytes: frame_bytes, bytes_max: frame_bytes_max.into() }
            }
            ref other => ClientError::Invalid(other.to_string()),
        }))
    }
}
