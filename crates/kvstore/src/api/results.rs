//! The results that several kinds of calls share.

use super::error::Error;
use crate::store::{LeaseId, Revision};
use crate::wire::Response;
use crate::wire::query::StoreAnswer;

/// The result of a [`Set`](crate::Set).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Written {
    /// The revision of this write, which is now the `mod_revision` of the key.
    pub revision: Revision,
    /// The revision at which the key was most recently created.
    pub create_revision: Revision,
    /// The number of writes to the key since it was created; 1 for a new key.
    pub version: u64,
    /// The lease that the key is attached to.
    pub lease: Option<LeaseId>,
    /// `false` if only `revision` is known, and the other fields are 0 or `None`. That happens to a
    /// retry with a lease or a fence, if the key has changed again and the history is compacted.
    pub is_complete: bool,
}

/// The result of a [`Delete`](crate::Delete) or a [`DeletePrefix`](crate::DeletePrefix).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Deleted {
    /// The number of keys that were deleted.
    pub keys: u64,
    /// The store revision after the delete.
    pub revision: Revision,
    /// `false` if a fenced [`DeletePrefix`](crate::DeletePrefix) has deleted keys that can no
    /// longer be counted, because the history is compacted. `keys` is then 1, a lower bound.
    pub is_complete: bool,
}

/// What the store has answered, unless it has rejected the request.
pub(super) fn store_answer(response: Response) -> Result<StoreAnswer, Error> {
    let Response::Store(answer) = response else { return Err(Error::wrong_answer()) };
    match *answer {
        StoreAnswer::Rejected(rejection) => Err(rejection.into()),
        answer => Ok(answer),
    }
}
