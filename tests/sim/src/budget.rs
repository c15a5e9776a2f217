//! What may still be harmed. A cluster survives only what its promise covers: members whose
//! directory is damaged, wiped or of lost history must at any time be together a minority of
//! every set of voters that is in force. Then every committed entry has an undamaged copy, on a
//! voter that comes back: a quorum holds it, and the undamaged voters are more than half.
//!
//! A forwarded membership change takes effect at an unknown later time. Until it is decided, the
//! budget assumes the worst: a removal costs an unharmed voter, and a promotion happens at once.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use kvstore::service::{NumberedChange, member_number};
use raft::node::{Configuration, Index, Learner, LearnerPlan, Member, Node, Term};
use wal::sim_disk::SimDisk;

/// Bytes of a file that are not what was written.
#[derive(Clone, Debug)]
pub(super) struct Scar {
    pub(super) file: String,
    pub(super) range: Range<u64>,
    pub(super) of: Part,
}

/// What bytes belong to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    /// To the payload of an entry: a server can live without it.
    Payload,
    /// To what holds a log, a snapshot or the identity together.
    Frame,
}

impl Scar {
    /// Returns whether any of the bytes is still damaged. A repair can be partial: an append
    /// rewrites the last sector of the log from memory, but not the sectors before it.
    fn is_on(&self, disk: &SimDisk) -> bool {
        disk.is_damaged(&self.file, self.range.clone())
    }
}

/// A configuration that was seen in force, and the entry that holds it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct InForce {
    index: Index,
    /// `None` if that is not known any more: then it is committed.
    term: Option<Term>,
    configuration: Configuration,
}

/// Whom harm has come to, and which configurations may be in force.
#[derive(Debug, Default)]
pub(super) struct Budget {
    /// Everything that was seen in force from the last committed one on.
    configurations: Vec<InForce>,
    /// An index below which all configurations are superseded.
    settled: Index,
    /// Members whose promises are forgotten.
    lost: BTreeSet<Member>,
    /// Members whose directories are damaged, and where.
    damaged: BTreeMap<Member, Vec<Scar>>,
    /// Members whose logs have lost their ends, and up to where they reached.
    lacking: BTreeMap<Member, Index>,
    /// The numbers that undecided removals name.
    removals: BTreeSet<u64>,
    /// The numbers that undecided promotions name.
    promotions: BTreeSet<u64>,
}

impl Budget {
    /// A server has this configuration in force, which stands in its log at `index`.
    pub(super) fn note(&mut self, node: &Node, index: Index, configuration: &Configuration) {
        let (term, configuration) = (node.term_at(index), configuration.clone());
        let seen = InForce { index, term, configuration };
        if index >= self.settled && !self.configurations.contains(&seen) {
            self.configurations.push(seen);
        }
    }

    /// Everything up to `commit` is committed, in terms that `term_at` knows: what came before the
    /// last configuration in it, and what others have written over, is in force nowhere, or on
    /// servers that cannot decide anything.
    pub(super) fn settle(&mut self, commit: Index, term_at: impl Fn(Index) -> Option<Term>) {
        let is_left = |it: &InForce| {
            let terms = it.term.zip(term_at(it.index));
            it.index > commit || terms.is_none_or(|(seen, committed)| seen == committed)
        };
        self.configurations.retain(is_left);
        let indexes = self.configurations.iter().map(|it| it.index);
        if let Some(last) = indexes.filter(|index| *index <= commit).max()
            && last > self.settled
        {
            self.settled = last;
            self.configurations.retain(|it| it.index >= last);
        }
    }

    /// The configurations that may be in force.
    pub(super) fn in_force(&self) -> impl Iterator<Item = &Configuration> {
        self.configurations.iter().map(|it| &it.configuration)
    }

    /// Whether any configuration that may be in force lists this member.
    pub(super) fn contains(&self, member: Member) -> bool {
        self.in_force().any(|configuration| configuration.contains(member))
    }

    pub(super) fn is_lost(&self, member: Member) -> bool {
        self.lost.contains(&member)
    }

    pub(super) fn is_harmed(&self, member: Member) -> bool {
        self.is_lost(member)
            || self.damaged.contains_key(&member)
            || self.lacking.contains_key(&member)
    }

    /// Whether no more than payloads is damaged at a member, or the end of its log lost.
    pub(super) fn can_live_with_it(&self, member: Member) -> bool {
        let is_payload = |scar: &Scar| scar.of == Part::Payload;
        match self.damaged.get(&member) {
            Some(scars) => !scars.is_empty() && scars.iter().all(is_payload),
            None => self.lacking.contains_key(&member),
        }
    }

    pub(super) fn scars(&self, member: Member) -> &[Scar] {
        self.damaged.get(&member).map_or(&[], Vec::as_slice)
    }

    /// Those whose directories are damaged.
    pub(super) fn damaged(&self) -> impl Iterator<Item = Member> + '_ {
        self.damaged.keys().copied()
    }

    /// These forwarded changes may still take effect.
    pub(super) fn set_undecided<'a>(&mut self, changes: impl Iterator<Item = &'a NumberedChange>) {
        self.removals.clear();
        self.promotions.clear();
        for change in changes {
            match change {
                NumberedChange::Reserve(_)
                | NumberedChange::ReserveWithUrls(..)
                | NumberedChange::Update(..) => {}
                NumberedChange::Remove(number) => self.removals.extend([number]),
                NumberedChange::Promote(number) => self.promotions.extend([number]),
            }
        }
    }

    /// Whether one more change may be undecided.
    pub(super) fn bears_undecided(&self, change: &NumberedChange) -> bool {
        match *change {
            NumberedChange::Reserve(_)
            | NumberedChange::ReserveWithUrls(..)
            | NumberedChange::Update(..) => true,
            NumberedChange::Promote(number) => !self.named(number).any(|it| self.is_harmed(it)),
            NumberedChange::Remove(number) => {
                let is_free = self.removals.contains(&number) || self.names_lost(number);
                let removals = self.removals() + usize::from(!is_free);
                let mut halves = self.in_force().flat_map(|it| [it.voters(), it.outgoing()]);
                halves.all(|half| self.leaves_most(half.iter().map(|it| it.member), None, removals))
            }
        }
    }

    /// How many unharmed voters the undecided removals may cost.
    pub(super) fn removals(&self) -> usize {
        self.removals.iter().filter(|number| !self.names_lost(**number)).count()
    }

    /// Whether a learner may become a voter without a further request.
    pub(super) fn may_be_promoted(&self, configuration: &Configuration, learner: &Learner) -> bool {
        learner.plan != LearnerPlan::Stay
            || self.promotions.contains(&member_number(configuration, learner.member))
    }

    /// The members that have this number in a configuration that may be in force.
    fn named(&self, number: u64) -> impl Iterator<Item = Member> {
        self.in_force().flat_map(move |configuration| {
            configuration.members().filter(move |it| member_number(configuration, *it) == number)
        })
    }

    fn names_lost(&self, number: u64) -> bool {
        let mut named = self.named(number).peekable();
        named.peek().is_some() && named.all(|member| self.is_lost(member))
    }

    /// Whether most of some voters stay unharmed, if `victim` is harmed too.
    pub(super) fn leaves_most_of(
        &self,
        voters: impl Iterator<Item = Member>,
        victim: Option<Member>,
    ) -> bool {
        self.leaves_most(voters, victim, self.removals())
    }

    /// The same, after the removal of so many unharmed voters.
    fn leaves_most(
        &self,
        voters: impl Iterator<Item = Member>,
        victim: Option<Member>,
        removals: usize,
    ) -> bool {
        let (mut all, mut harmed) = (0, 0);
        for voter in voters {
            all += 1;
            harmed += usize::from(self.is_harmed(voter) || victim == Some(voter));
        }
        harmed == 0 || 2 * harmed + removals < all
    }

    /// Whether harm may come to this member.
    pub(super) fn allows(&self, victim: Member) -> bool {
        // Whoever learns may vote at any moment.
        let is_incoming_voter = |configuration: &Configuration| {
            let learner = configuration.learner(victim);
            learner.is_some_and(|learner| self.may_be_promoted(configuration, learner))
        };
        let members = |voters: &[raft::node::Voter]| -> Vec<Member> {
            voters.iter().map(|voter| voter.member).collect()
        };
        self.in_force().all(|configuration| {
            let (voters, outgoing) =
                (members(configuration.voters()), members(configuration.outgoing()));
            !is_incoming_voter(configuration)
                && self.leaves_most_of(voters.into_iter(), Some(victim))
                && self.leaves_most_of(outgoing.into_iter(), Some(victim))
        })
    }

    /// A member's directory is damaged.
    pub(super) fn damage(&mut self, member: Member, scars: Vec<Scar>) {
        self.damaged.entry(member).or_default().extend(scars);
    }

    /// A member's log, which reached up to `last`, has lost its end.
    pub(super) fn lack(&mut self, member: Member, last: Index) {
        self.lacking.insert(member, last);
    }

    /// Forgets the damage inside a batch that was lost from the end of a member's log, because
    /// those bytes are now free space.
    pub(super) fn forget_damage(&mut self, member: Member, file: &str, lost: &Range<u64>) {
        let is_inside = |range: &Range<u64>| lost.start <= range.start && range.end <= lost.end;
        if let Some(scars) = self.damaged.get_mut(&member) {
            scars.retain(|scar| scar.file != file || !is_inside(&scar.range));
        }
    }

    /// A member has forgotten what it promised.
    pub(super) fn lose(&mut self, member: Member) {
        self.damaged.remove(&member);
        self.lacking.remove(&member);
        self.lost.insert(member);
    }

    /// What was written again, or is gone with its file, is damaged no more. A member is whole
    /// again when that is so of everything, and it runs and lacks nothing: `whole_to` says up to
    /// where its log is durable then.
    pub(super) fn look_at(&mut self, member: Member, disk: &SimDisk, whole_to: Option<Index>) {
        self.lacking.retain(|it, last| *it != member || whole_to.is_none_or(|to| to < *last));
        if let Some(scars) = self.damaged.get_mut(&member) {
            scars.retain(|scar| scar.is_on(disk));
            if scars.is_empty() && whole_to.is_some() {
                self.damaged.remove(&member);
            }
        }
    }
}
