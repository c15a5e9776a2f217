//! A mismatch as the text of the file `quarantined`:
//!
//! ```text
//! index 4711
//! differs-from s2
//! voter s1
//! voter s2
//! checksum 5d41402a
//! ```
//!
//! Only a dispute lists voters. The checksum is the CRC-32 of the lines before it.

use std::collections::BTreeSet;

use raft::node::{Index, NodeId};

use super::verdict::{Mismatch, Verdict};

impl Mismatch {
    pub(super) fn to_note(&self) -> String {
        let others = self.others.iter().map(|id| format!("differs-from {id}\n"));
        let voters = self.jury().into_iter().flatten().map(|id| format!("voter {id}\n"));
        let text = format!("index {}\n{}", self.index.0, String::from_iter(others.chain(voters)));
        format!("{text}checksum {:08x}\n", crc32fast::hash(text.as_bytes()))
    }

    /// A damaged note counts as being outvoted, which is the verdict that is hardest to lift.
    pub(super) fn from_note(note: &str) -> Mismatch {
        parse(note).filter(|mismatch| mismatch.to_note() == note).unwrap_or_default()
    }
}

fn parse(note: &str) -> Option<Mismatch> {
    let values = |name| note.lines().filter_map(move |line| line.strip_prefix(name));
    let ids = |name| values(name).map(|id| NodeId::new(id).ok()).collect::<Option<BTreeSet<_>>>();
    let jury = ids("voter ")?;
    Some(Mismatch {
        index: Index(values("index ").next()?.parse().ok()?),
        others: ids("differs-from ")?,
        verdict: if jury.is_empty() { Verdict::Outvoted } else { Verdict::Disputed { jury } },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOTE: &str = "index 9\ndiffers-from s2\nvoter s1\nvoter s2\nchecksum 8641cace\n";

    #[test]
    fn a_note_keeps_its_format() {
        let [first, second] = ["s1", "s2"].map(|id| NodeId::new(id).unwrap());
        let verdict = Verdict::Disputed { jury: [first, second].into() };
        let mismatch = Mismatch { index: Index(9), others: [second].into(), verdict };
        assert_eq!(mismatch.to_note(), NOTE);
        assert_eq!(Mismatch::from_note(NOTE), mismatch);
    }

    #[test]
    fn a_damaged_note_counts_as_being_outvoted() {
        for at in 0..NOTE.len() {
            let mut flipped = NOTE.as_bytes().to_vec();
            flipped[at] ^= 1;
            for damaged in [&String::from_utf8_lossy(&flipped), &NOTE[..at]] {
                assert_eq!(Mismatch::from_note(damaged), Mismatch::default(), "{damaged:?}");
            }
        }
    }
}
