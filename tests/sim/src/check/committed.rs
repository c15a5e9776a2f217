//! What is committed stays: every server that takes an index for committed holds the same entry
//! there. With log matching, that makes all entries before it the same too.

use std::collections::BTreeMap;

use raft::node::{Index, Member, Node, Position, RoleName, Term};

use super::Broken;

/// The term of every entry that was ever taken for committed.
#[derive(Clone, Debug, Default)]
pub struct Committed {
    /// By index; `None` where nobody who knew it held the entry any more.
    terms: Vec<Option<Term>>,
    /// The last entry that a leader of each term has committed by counting it.
    counted: BTreeMap<Term, Index>,
    /// How often it was checked.
    pub checked: u64,
}

impl Committed {
    /// A server takes everything up to its commit index for committed; it did so up to `before`.
    ///
    /// # Errors
    /// Another entry was committed there.
    pub fn on_seen(&mut self, member: Member, node: &Node, before: Index) -> Result<(), Broken> {
        let commit = node.commit();
        if node.role() == RoleName::Leader && node.term_at(commit) == Some(node.term()) {
            let counted = self.counted.entry(node.term()).or_default();
            *counted = commit.max(*counted);
        }
        let length = place(commit) + 1;
        if self.terms.len() < length {
            self.terms.resize(length, None);
        }
        for index in before.0 + 1..=commit.0 {
            let Some(term) = node.term_at(Index(index)) else { continue };
            self.checked += 1;
            let first = *self.terms[place(Index(index))].get_or_insert(term);
            if first != term {
                let what = format!("{index} was committed in {first}, and in {term} by {member}");
                return Err(Broken::new("committed is immutable", what));
            }
        }
        Ok(())
    }

    /// The last index that anybody takes for committed.
    pub fn last(&self) -> Index {
        Index(self.terms.len().saturating_sub(1) as u64)
    }

    /// The last entry that was committed by leaders of terms before this one. A later leader may
    /// have committed more by the time that the votes of an election come together.
    pub fn last_before(&self, term: Term) -> Option<Position> {
        let earlier = self.counted.range(..term);
        earlier
            .map(|(term, index)| Position { index: *index, term: *term })
            .max_by_key(|it| it.index)
    }

    /// The term of what is committed at `index`, if that is known.
    pub fn term_at(&self, index: Index) -> Option<Term> {
        self.terms.get(place(index)).copied().flatten()
    }
}

fn place(index: Index) -> usize {
    usize::try_from(index.0).expect("no run is so long")
}
