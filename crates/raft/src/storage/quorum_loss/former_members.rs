//! The other members of the cluster from which a server was recovered, one `ID ADDRESS` per line.
//! The server keeps dialing them, because they may return. Earlier versions ignore the file.

use wal::Disk;

use crate::bootstrap::ServerAddr;
use crate::node::{Configuration, NodeId};
use crate::storage::atomic_file::{read_note, set_note};
use crate::storage::data_dir::{DataDir, DataDirError};

const NAME: &str = "former-members";

pub(super) fn write(
    disk: &dyn Disk,
    members: &Configuration,
    me: NodeId,
) -> Result<(), DataDirError> {
    let others = members.addresses().filter(|(member, _)| member.id != me);
    let text: String = others.map(|(member, at)| format!("{} {at}\n", member.id)).collect();
    set_note(disk, NAME, Some(&text))
        .map_err(|source| DataDirError::Io { path: disk.path(NAME), source })
}

impl DataDir {
    /// The other members of the cluster from which this server was recovered. Operators may edit or
    /// delete the file, so invalid lines are skipped.
    #[must_use]
    pub fn former_members(&self) -> Vec<ServerAddr> {
        let Ok(Some(Ok(text))) = read_note(self.notes().as_ref(), NAME) else { return Vec::new() };
        let parse = |line: &str| {
            let (id, address) = line.split_once(' ')?;
            Some(ServerAddr { id: NodeId::new(id).ok()?, address: address.trim().to_owned() })
        };
        text.lines().filter_map(parse).collect()
    }
}
