//! Finds values in existing files by a name, so that an import writes only those that are new.

use std::io::{self, Read, Write};

use raft::storage::Attachment;
use serde::{Deserialize, Serialize};

/// A value in an attachment of a checkpoint. The order of the fields is part of the format.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Reference {
    /// The position of the file in the list of attachments.
    pub(super) file: u32,
    pub(super) offset: u32,
    pub(super) bytes: u32,
    pub(super) length: u32,
    pub(super) checksum: u32,
}

impl Reference {
    /// A reference that only a catalog can resolve.
    pub(crate) fn unplaced(length: u32, checksum: u32) -> Reference {
        Reference { file: 0, offset: 0, bytes: 0, length, checksum }
    }

    pub(crate) fn length(&self) -> u32 {
        self.length
    }

    pub(super) fn position(&self) -> usize {
        self.file as usize
    }
}

/// Identifies a value among those of one history. The caller derives it from more than the value.
pub(crate) type Name = [u8; 16];

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) name: Name,
    /// The CRC-32C of the value. With the CRC-32 in the name, it tells two histories apart.
    pub(super) check: u32,
    pub(super) reference: Reference,
}

/// The values of an earlier import. It keeps their files on the disk.
#[derive(Debug, Default)]
pub(crate) struct Catalog {
    pub(crate) listed: Vec<Attachment>,
    pub(super) header_sizes: Vec<u32>,
    /// By ascending name.
    pub(super) entries: Vec<Entry>,
}

impl Catalog {
    /// A name that occurs twice may stand for two values, so neither is found.
    pub(super) fn find(&self, name: &Name) -> Option<&Entry> {
        let from = self.entries.partition_point(|entry| entry.name < *name);
        let mut found = self.entries.get(from..)?.iter().take_while(|entry| entry.name == *name);
        found.next().filter(|_| found.next().is_none())
    }

    /// The uncompressed size of its values.
    pub(crate) fn value_bytes(&self) -> u64 {
        self.entries.iter().map(|entry| u64::from(entry.reference.length())).sum()
    }

    /// Writes all of it except the list of its files.
    pub(crate) fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        let encoded = postcard::to_vec(&(&self.header_sizes, &self.entries));
        out.write_all(&encoded.map_err(io::Error::other)?)
    }

    /// Reads what [`write`](Self::write) has written.
    pub(crate) fn read(input: &mut dyn Read, listed: Vec<Attachment>) -> io::Result<Catalog> {
        let mut encoded = Vec::new();
        input.read_to_end(&mut encoded)?;
        let (header_sizes, entries) = postcard::from_bytes(&encoded)
            .map_err(|error| io::Error::other(format!("{error:?}")))?;
        Ok(Catalog { listed, header_sizes, entries })
    }
}
