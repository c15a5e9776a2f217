//! Records the members of which two processes have run at the same time. Earlier versions ignore
//! the file.

use std::collections::BTreeSet;

use super::atomic_file::{read_note, set_note};
use super::data_dir::{DataDir, DataDirError};
use crate::node::{Incarnation, Member, NodeId};

const NAME: &str = "rivals";

impl DataDir {
    /// The [recorded](Self::note_contested_members) members, as far as the file is readable.
    #[must_use]
    pub fn contested_members(&self) -> BTreeSet<Member> {
        let note = read_note(self.notes().as_ref(), NAME).ok().flatten().and_then(Result::ok);
        let member = |line: &str| {
            let (id, incarnation) = line.split_once(' ')?;
            let incarnation = Incarnation(incarnation.parse().ok()?);
            Some(Member { id: NodeId::new(id).ok()?, incarnation })
        };
        note.unwrap_or_default().lines().filter_map(member).collect()
    }

    /// Durably replaces the list of the members that have run twice.
    ///
    /// # Errors
    /// The disk failed.
    pub fn note_contested_members(&self, members: &BTreeSet<Member>) -> Result<(), DataDirError> {
        let line = |member: &Member| format!("{} {}\n", member.id, member.incarnation.0);
        let note: String = members.iter().map(line).collect();
        set_note(self.notes().as_ref(), NAME, Some(&note))
            .map_err(|source| DataDirError::Io { path: self.path(NAME), source })
    }
}
