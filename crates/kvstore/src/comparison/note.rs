//! A mismatch as the text of the file `quarantined`:
//!
//! ```text
//! index 4711
//! differs-from s2 7390125518
//! voter s1 1902274305
//! voter s2 7390125518
//! checksum 5d41402a
//! ```
//!
//! A member is an ID and an incarnation. Only a dispute lists voters. The checksum is the CRC-32 of
//! the lines before it.

use raft::node::{Incarnation, Index, Member, NodeId};

use super::verdict::Mismatch;

impl Mismatch {
    pub(super) fn to_note(&self) -> String {
        let line = |name, it: &Member| format!("{name} {} {}\n", it.id, it.incarnation.0);
        let others = self.others.iter().map(|member| line("differs-from", member));
        let voters = self.jury.iter().flatten().map(|member| line("voter", member));
        let text = format!("index {}\n{}", self.index.0, String::from_iter(others.chain(voters)));
        format!("{text}checksum {:08x}\n", crc32fast::hash(text.as_bytes()))
    }

    /// A damaged note counts as being outvoted, which is the verdict that is hardest to lift.
    pub(super) fn from_note(note: &str) -> Mismatch {
        parse(note).filter(|mismatch| mismatch.to_note() == note).unwrap_or_default()
    }
}

fn parse(note: &str) -> Option<Mismatch> {
    let member = |id, incarnation: &str| {
        Some(Member {
            id: NodeId::new(id).ok()?,
            incarnation: Incarnation(incarnation.parse().ok()?),
        })
    };
    let mut mismatch = Mismatch::default();
    for line in note.lines() {
        match Vec::from_iter(line.split(' '))[..] {
            ["index", index] => mismatch.index = Index(index.parse().ok()?),
            ["differs-from", id, number] => _ = mismatch.others.insert(member(id, number)?),
            ["voter", id, number] => {
                mismatch.jury.get_or_insert_default().insert(member(id, number)?);
            }
            _ => {}
        }
    }
    Some(mismatch)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOTE: &str = "index 9\ndiffers-from s2 22\nvoter s1 11\nvoter s2 22\nchecksum dbbd676a\n";

    #[test]
    fn a_note_keeps_its_format() {
        let member = |id, it| Member { id: NodeId::new(id).unwrap(), incarnation: Incarnation(it) };
        let (first, second) = (member("s1", 11), member("s2", 22));
        let jury = Some([first, second].into());
        let mismatch = Mismatch { index: Index(9), others: [second].into(), jury };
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
