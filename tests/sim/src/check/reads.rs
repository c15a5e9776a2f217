//! Reads are linearizable (dissertation 6.4): one sees whatever was committed before it was asked
//! for, whoever answers it. That holds for every entry, whether or not a client could tell.

use raft::node::{Index, Member};

use super::Broken;

/// How often it was checked.
#[derive(Clone, Copy, Debug, Default)]
pub struct Reads {
    /// How often it was checked.
    pub checked: u64,
}

impl Reads {
    /// A server answers a read from a state that has applied everything up to `applied`; when it
    /// was asked, somebody took everything up to `committed` for committed.
    ///
    /// # Errors
    /// The state is older than that.
    pub fn on_answered(
        &mut self,
        member: Member,
        applied: Index,
        committed: Index,
    ) -> Result<(), Broken> {
        self.checked += 1;
        if applied >= committed {
            return Ok(());
        }
        let what = format!("{member} reads at {applied}, and {committed} was committed before");
        Err(Broken::new("a read sees what was committed", what))
    }
}
