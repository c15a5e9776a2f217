//! What a server knows about the attempts of the requests that it forwards.

use raft::node::Member;

use crate::service::error::ServiceError;

/// The attempts of one forwarded request.
#[derive(Debug, Default)]
pub(in crate::service) struct Attempts {
    /// The number of the latest attempt, from 1.
    pub(super) latest: u32,
    /// The attempts that have left this service and may be applied, each with the leader that got
    /// it. An attempt of this server's own is listed only once it has ended with an unknown
    /// outcome; until then, the stage of the request describes it.
    pub(super) undecided: Vec<(u32, Member)>,
    /// Why an attempt has last failed.
    pub(in crate::service) last_error: Option<ServiceError>,
}

impl Attempts {
    pub(in crate::service) fn undecided_count(&self) -> usize {
        self.undecided.len()
    }
}
