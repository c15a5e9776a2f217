//! Records rivals: the members of which two processes have run at the same time, and the new
//! cluster to which this one has yielded. Earlier versions ignore both files.

use std::collections::BTreeSet;

use super::atomic_file::{read_note, set_note};
use super::data_dir::{DataDir, DataDirError};
use crate::node::{Incarnation, Member, NodeId};

const NAME: &str = "rivals";
const YIELDED: &str = "yielded-to";

impl DataDir {
    /// The [recorded](Self::note_yielded_to) server, and the path of that record.
    #[must_use]
    pub fn yielded_to(&self) -> Option<(NodeId, String)> {
        let note = read_note(self.notes().as_ref(), YIELDED).ok()??.ok()?;
        Some((NodeId::new(note.trim()).ok()?, self.notes().path(YIELDED)))
    }

    /// Durably records that this new cluster must not serve, because that of `server` does.
    ///
    /// # Errors
    /// The disk failed.
    pub fn note_yielded_to(&self, server: NodeId) -> Result<(), DataDirError> {
        set_note(self.notes().as_ref(), YIELDED, Some(&format!("{server}\n")))
            .map_err(|source| DataDirError::Io { path: self.path(YIELDED), source })
    }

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
