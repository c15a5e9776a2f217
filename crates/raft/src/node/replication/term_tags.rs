//! Tags tell equal terms of two histories apart.
//!
//! A term has one leader, so a position identifies one entry (log matching, 3.5). That fails if a
//! majority of the disks is replaced with older copies: those servers forget their votes, and can
//! elect a second leader in a term that already had one.
//!
//! A leader therefore puts a random number of its process into its first entry. The checksum of
//! that entry is the *tag* of the term. Appends, snapshot offers and snapshot headers carry tags,
//! and two tags for one term prove a fork, whether or not any entry of that term is committed.
//! Repairs need no tag, because a repaired entry must match the checksum of the corrupt one.

use serde::{Deserialize, Serialize};

use crate::node::types::{Entry, EntryKind, Term};

/// Identifies the process that has led a term. The default is an unknown tag, which matches any
/// other. It is also the checksum of a first entry without a number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TermTag(pub u32);

impl TermTag {
    /// Whether this tag identifies a process.
    #[must_use]
    pub fn is_known(self) -> bool {
        self.0 != 0
    }

    /// The tag of an entry's term, which is unknown unless it is the first entry of that term.
    #[must_use]
    pub fn of(entry: &Entry) -> Self {
        Self(if entry.kind == EntryKind::Empty { entry.payload.checksum } else { 0 })
    }
}

/// The known tags of the latest terms, in ascending order. A tag is a fact about the cluster, so it
/// outlives the entries of its term, also if they are truncated.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TermTags(Vec<(Term, TermTag)>);

impl TermTags {
    /// The number of terms that are kept.
    const TERMS_MAX: usize = 64;

    /// The tag of a term.
    #[must_use]
    pub fn get(&self, term: Term) -> TermTag {
        // Almost every request is for the latest term.
        self.0.iter().rfind(|it| it.0 == term).map(|it| it.1).unwrap_or_default()
    }

    /// Records a tag, unless it is unknown or the term already has one.
    pub fn insert(&mut self, term: Term, tag: TermTag) {
        if tag.is_known() && !self.get(term).is_known() {
            self.0.insert(self.0.partition_point(|it| it.0 < term), (term, tag));
            self.0.drain(..self.0.len().saturating_sub(Self::TERMS_MAX));
        }
    }

    /// Records the tags of `other`, in the same way.
    pub fn merge(&mut self, other: &Self) {
        other.0.iter().for_each(|(term, tag)| self.insert(*term, *tag));
    }

    /// Whether another process is known to have led that term.
    #[must_use]
    pub fn contradicts(&self, term: Term, tag: TermTag) -> bool {
        let own = self.get(term);
        own != tag && own.is_known() && tag.is_known()
    }

    /// Whether the two lists belong to different histories.
    #[must_use]
    pub fn is_forked_from(&self, other: &Self) -> bool {
        self.0.iter().any(|(term, tag)| other.contradicts(*term, *tag))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_two_known_tags_of_one_term_contradict() {
        let mut tags = TermTags::default();
        tags.insert(Term(5), TermTag(7));
        tags.insert(Term(5), TermTag(8));
        tags.insert(Term(6), TermTag::default());
        assert!(tags.contradicts(Term(5), TermTag(8)));
        for (term, tag) in [(5, 7), (5, 0), (6, 8), (4, 8)] {
            assert!(!tags.contradicts(Term(term), TermTag(tag)), "{term} {tag}");
        }
    }

    #[test]
    fn the_latest_terms_are_kept_in_any_order_of_insertion() {
        let mut tags = TermTags::default();
        (51..=100).chain(1..=50).for_each(|it| tags.insert(Term(it.into()), TermTag(it)));
        let known = Vec::from_iter((1..=100).filter(|it| tags.get(Term(*it)).is_known()));
        assert_eq!(known, Vec::from_iter(37..=100));
    }
}
