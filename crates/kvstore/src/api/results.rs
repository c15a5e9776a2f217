//! The results that several kinds of calls share.

use super::error::Error;
use crate::store::{LeaseId, Revision};
use crate::wire::Response;
use crate::wire::query::StoreAnswer;

/// What a [`Set`] did.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Written {
    /// The revision of this write, which is now the `mod_revision` of the key.
    pub revision: Revision,
    /// The revision at which the key came into being, since it was last absent.
    pub create_revision: Revision,
    /// How many writes the key has seen since then; 1 for a new key.
    pub version: u64,
    /// The lease with which the key expires.
    pub lease: Option<LeaseId>,
}

/// What a [`Delete`] or a [`DeletePrefix`] did.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Deleted {
    /// How many keys are gone; 0 if there was nothing to delete.
    pub keys: u64,
    /// The revision of the whole store after this.
    pub revision: Revision,
}

/// What the store has answered, unless it has rejected the request.
pub(super) fn store_answer(response: Response) -> Result<StoreAnswer, Error> {
    let Response::Store(answer) = response else { return Err(Error::wrong_answer()) };
    match *answer {
        StoreAnswer::Rejected(rejection) => Err(rejection.into()),
        answer => Ok(answer),
    }
}
