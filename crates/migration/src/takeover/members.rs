//! Derives etcd's members from its last snapshot and the later entries of its log.
//!
//! Names and URLs come from the v2 store of that snapshot. The bucket `members` is only a fallback:
//! etcd 3.5.1 to 3.5.19 never update its records, and other releases leave removed members in it.
//! It never decides who votes.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use etcdfile::wal::{ConfState, EtcdEntry};
use kvhttp::replay::Attributes;
use prost::Message;
use raft::takeover::{MemberId, Quorums};
use serde::Deserialize;
use serde_json::from_str;

use super::v2_keys::SavedNode;
use crate::database::contents::{Contents, Member, version_numbers};

/// The type of an entry that changes one member.
pub(super) const CONF_CHANGE: i32 = 1;

const ADD_VOTER: i32 = 0;
const REMOVE: i32 = 1;
const UPDATE: i32 = 2;
const ADD_LEARNER: i32 = 3;

#[derive(Message)]
struct ConfChange {
    #[prost(int32, tag = "2")]
    kind: i32,
    #[prost(uint64, tag = "3")]
    member: u64,
    /// A [`Context`] as JSON.
    #[prost(bytes = "bytes", tag = "4")]
    context: Bytes,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Context {
    name: String,
    #[serde(rename = "peerURLs")]
    peer_urls: Option<Vec<String>>,
    #[serde(rename = "isPromote")]
    is_promotion: bool,
}

/// The members after some entry.
#[derive(Debug)]
pub(super) struct Membership {
    voters: BTreeSet<MemberId>,
    learners: BTreeSet<MemberId>,
    records: BTreeMap<MemberId, Member>,
    /// The voters before each change that may be uncommitted.
    earlier: Vec<BTreeSet<MemberId>>,
    /// The last entry that `records` included at the start, if they are those of the database.
    applied: u64,
    /// The last entry that is known to be committed.
    committed: u64,
    /// Every member that the database has ever had, and the entry up to which that is complete.
    admitted: (BTreeSet<MemberId>, u64),
}

/// The members in a v2 store, each of which has two keys there.
pub(super) fn saved_members(keys: &[SavedNode]) -> Option<Vec<Member>> {
    let mut members = BTreeMap::<MemberId, Member>::new();
    for SavedNode { path, value, .. } in keys {
        let Some(rest) = path.strip_prefix("/0/members/") else { continue };
        let (id, key) = rest.split_once('/')?;
        let (id, saved): (_, Member) = (u64::from_str_radix(id, 16).ok()?, from_str(value).ok()?);
        let member = members.entry(id).or_insert(Member { id, ..Member::default() });
        match key {
            "attributes" => (member.name, member.client_urls) = (saved.name, saved.client_urls),
            _ => (member.peer_urls, member.is_learner) = (saved.peer_urls, saved.is_learner),
        }
    }
    Some(members.into_values().collect())
}

impl Membership {
    /// The members at a snapshot, whose v2 store has the records `saved`.
    pub(super) fn new(
        at: ConfState,
        saved: Option<Vec<Member>>,
        (database, applied): (&Contents, u64),
        commit: u64,
    ) -> Membership {
        let saved = saved.filter(|saved| saved.is_empty() == at.voters.is_empty());
        let records = saved.as_ref().unwrap_or(&database.members);
        let ids = database.members.iter().map(|it| it.id).chain(database.removed.iter().copied());
        // Before 3.6 a second learner is always rejected.
        let has_limit = database.version.as_deref().and_then(version_numbers) < Some((3, 6));
        Membership {
            voters: at.voters.into_iter().collect(),
            learners: at.learners.into_iter().collect(),
            records: records.iter().map(|member| (member.id, member.clone())).collect(),
            earlier: Vec::new(),
            applied: if saved.is_some() { 0 } else { applied },
            committed: commit.max(applied),
            admitted: (ids.collect(), if has_limit { u64::MAX } else { applied }),
        }
    }

    /// Applies a change, unless etcd rejects it. Returns `None` if the entry is not understood.
    pub(super) fn apply(&mut self, entry: &EtcdEntry) -> Option<()> {
        let ConfChange { kind, member: id, context } =
            ConfChange::decode(entry.data.clone()).ok()?;
        let Context { name, peer_urls, is_promotion } = match kind {
            REMOVE => Context::default(),
            _ => serde_json::from_slice(&context).ok()?,
        };
        let (peer_urls, before) = (peer_urls.unwrap_or_default(), self.voters.clone());
        let (is_member, is_taken) = (self.contains(id), self.has_other_at(id, &peer_urls));
        let is_applied = entry.index <= self.applied;
        let is_unadmitted = entry.index <= self.admitted.1 && !self.admitted.0.contains(&id);
        match kind {
            ADD_VOTER if is_promotion => self.voters.extend(self.learners.take(&id)),
            // The database is the only record of the outcome, because the limit on learners is a
            // flag, and the URLs of the other members may have changed since.
            ADD_LEARNER if is_applied && !self.records.contains_key(&id) => {}
            ADD_LEARNER if !self.learners.is_empty() && is_unadmitted => {}
            // A member that was removed later may have had these URLs.
            ADD_VOTER if is_applied && !self.records.contains_key(&id) && self.has_unlisted() => {}
            ADD_VOTER | ADD_LEARNER if is_member || is_taken && !self.records.contains_key(&id) => {
            }
            ADD_VOTER | ADD_LEARNER => {
                let role = if kind == ADD_VOTER { &mut self.voters } else { &mut self.learners };
                role.insert(id);
                let is_learner = kind == ADD_LEARNER;
                let added = Member { id, name, peer_urls, client_urls: Vec::new(), is_learner };
                self.records.entry(id).or_insert(added);
            }
            REMOVE => {
                self.voters.remove(&id);
                self.learners.remove(&id);
                self.records.remove(&id);
            }
            UPDATE if is_applied || is_taken => {}
            UPDATE => self
                .records
                .get_mut(&id)
                .into_iter()
                .for_each(|it| it.peer_urls.clone_from(&peer_urls)),
            _ => return None,
        }
        if entry.index > self.committed && self.voters != before {
            self.earlier.push(before);
        }
        Some(())
    }

    /// Names the members with which a cluster was bootstrapped or restored. The v2 store has their
    /// names only once they have started, and any other member has none before that.
    pub(super) fn name_initial_members(&mut self, earlier: &[EtcdEntry], stored: &[Member]) {
        let added = earlier.iter().filter_map(|entry| {
            let change = ConfChange::decode(entry.data.clone()).ok()?;
            Some((change.member, serde_json::from_slice::<Context>(&change.context).ok()?.name))
        });
        for (id, name) in added.chain(stored.iter().map(|it| (it.id, it.name.clone()))) {
            if let Some(member) = self.records.get_mut(&id).filter(|it| it.name.is_empty()) {
                member.name = name;
            }
        }
    }

    pub(super) fn publish(&mut self, id: MemberId, Attributes { name, client_urls }: Attributes) {
        if let Some(member) = self.records.get_mut(&id) {
            (member.name, member.client_urls) = (name, client_urls);
        }
    }

    /// Returns the members with the quorums that decide for them, and adds what is wrong with them
    /// to `problems`.
    pub(super) fn finish(mut self, problems: &mut Vec<String>) -> (Vec<Member>, Quorums) {
        let unlisted =
            self.voters.union(&self.learners).filter(|id| !self.records.contains_key(id));
        let is_wrong = |it: &&Member| {
            !(self.voters.contains(&it.id) || it.is_learner && self.learners.contains(&it.id))
        };
        let wrong = unlisted.copied().chain(self.records.values().filter(is_wrong).map(|it| it.id));
        problems.extend(wrong.map(|id| {
            format!(
                "etcd's log and its database disagree about member {id:x}; upgrade etcd to 3.5.26 \
                 or later, which repairs that, or restore the cluster from a snapshot with etcdutl"
            )
        }));
        self.records.retain(|id, _| self.voters.contains(id) || self.learners.contains(id));
        self.records.values_mut().for_each(|it| it.is_learner = !self.voters.contains(&it.id));
        self.earlier.push(self.voters);
        (self.records.into_values().collect(), Quorums(self.earlier))
    }

    fn contains(&self, id: MemberId) -> bool {
        self.voters.contains(&id) || self.learners.contains(&id)
    }

    fn has_unlisted(&self) -> bool {
        self.voters.union(&self.learners).any(|id| !self.records.contains_key(id))
    }

    fn has_other_at(&self, id: MemberId, urls: &[String]) -> bool {
        let mut others = self.records.values().filter(|it| it.id != id && self.contains(it.id));
        others.any(|other| other.peer_urls.iter().any(|url| urls.contains(url)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(index: u64, kind: i32, member: u64, context: &str) -> EtcdEntry {
        let data = ConfChange { kind, member, context: context.to_owned().into() }.encode_to_vec();
        EtcdEntry { kind: CONF_CHANGE, term: 2, index, data: data.into() }
    }

    fn stored(id: u64, is_learner: bool) -> Member {
        Member { id, peer_urls: vec![format!("u{id}")], is_learner, ..Member::default() }
    }

    fn at_snapshot() -> ConfState {
        ConfState { voters: vec![1, 2], learners: vec![3] }
    }

    fn database(stored: &[Member]) -> Contents {
        let mut contents = Contents::default();
        contents.members = stored.to_vec();
        contents
    }

    #[test]
    fn the_snapshot_and_the_log_override_an_outdated_database() {
        let saved = vec![stored(1, false), stored(2, false), stored(3, true)];
        let outdated = database(&[stored(1, false), stored(9, false)]);
        let mut members = Membership::new(at_snapshot(), Some(saved), (&outdated, 10), 12);
        members.apply(&change(7, UPDATE, 1, r#"{"peerURLs":["moved"]}"#)).unwrap();
        members.apply(&change(8, ADD_LEARNER, 4, r#"{"peerURLs":["u4"]}"#)).unwrap();
        members.apply(&change(9, ADD_VOTER, 5, r#"{"peerURLs":["u1"]}"#)).unwrap();
        let mut problems = Vec::new();
        let urls = members.finish(&mut problems).0.into_iter().flat_map(|it| it.peer_urls);
        assert_eq!((Vec::from_iter(urls).join(" "), problems), ("moved u2 u3 u1".into(), vec![]));
    }

    fn replay(stored: &[Member], changes: &[EtcdEntry]) -> (Vec<Vec<u64>>, usize) {
        let mut members = Membership::new(at_snapshot(), None, (&database(stored), 10), 12);
        changes.iter().for_each(|entry| members.apply(entry).unwrap());
        let mut problems = Vec::new();
        let (_, Quorums(quorums)) = members.finish(&mut problems);
        (quorums.into_iter().map(Vec::from_iter).collect(), problems.len())
    }

    #[test]
    fn a_change_that_may_be_uncommitted_needs_both_majorities() {
        let all = [stored(1, false), stored(2, false), stored(3, true)];
        let promote = |index| change(index, ADD_VOTER, 3, r#"{"isPromote":true,"peerURLs":null}"#);
        assert_eq!(replay(&all, &[promote(12)]), (vec![vec![1, 2, 3]], 0));
        let quorums = vec![vec![1, 2], vec![1, 2, 3], vec![2, 3]];
        assert_eq!(replay(&all, &[promote(13), change(14, REMOVE, 1, "")]), (quorums, 0));
    }

    #[test]
    fn changes_that_etcd_has_rejected_add_no_member() {
        let all = [stored(1, false), stored(2, false), stored(3, true)];
        let rejected = [
            change(8, ADD_VOTER, 4, r#"{"peerURLs":["u1"]}"#),
            change(9, ADD_LEARNER, 5, r#"{"peerURLs":["u5"]}"#),
            change(13, ADD_VOTER, 6, r#"{"peerURLs":["u3"]}"#),
        ];
        assert_eq!(replay(&all, &rejected), (vec![vec![1, 2]], 0));
        let then_removed = [rejected[0].clone(), change(9, REMOVE, 1, "")];
        assert_eq!(replay(&all[1..], &then_removed), (vec![vec![2]], 0));
    }

    #[test]
    fn a_database_with_other_members_is_a_problem_unless_it_has_lost_a_promotion() {
        assert_eq!(replay(&[stored(1, true), stored(2, false), stored(3, true)], &[]).1, 0);
        assert_eq!(replay(&[stored(1, false), stored(3, false), stored(4, false)], &[]).1, 3);
    }
}
