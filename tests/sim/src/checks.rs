//! All invariants together, and what each of them is shown.

use std::collections::BTreeMap;

use kvstore::membership::Cause;
use kvstore::store::{Action, Applied, Store};
use model::InlineStore;
use raft::node::{
    Configuration, Envelope, Event, Index, Member, Message, Node, Position, Term, Voter,
};

use crate::check::acknowledgements::Acknowledgements;
use crate::check::agreement::Agreement;
use crate::check::auth::AuthChecks;
use crate::check::client_urls::ClientUrls;
use crate::check::committed::Committed;
use crate::check::configurations::Configurations;
use crate::check::damage::Damage;
use crate::check::durability::{Disks, Durability};
use crate::check::durable_prefix::DurablePrefix;
use crate::check::elections::Elections;
use crate::check::forwarding::Forwarding;
use crate::check::leaders::Leaders;
use crate::check::leases::{Case, LeaseTimes};
use crate::check::levels::Levels;
use crate::check::locks::Tokens;
use crate::check::log_matching::LogMatching;
use crate::check::lost_log::LostLogs;
use crate::check::past::Past;
use crate::check::progress::Progress;
use crate::check::quota::QuotaChecks;
use crate::check::reads::Reads;
use crate::check::refusals::Refusals;
use crate::check::reservations::Reservations;
use crate::check::retention::Retention;
use crate::check::retirement::Retirement;
use crate::check::selections::Selections;
use crate::check::transfers::Transfers;
use crate::check::watches::WatchCounts;
use crate::check::{Broken, Switches};
use model::StoreModel;

use super::foreign_peers::ForeignPeer;
use super::maintenance::leader_action;
use super::plan::Plan;
use super::recording_store::{AppliedCommand, Recording};
use super::server::Process;
use super::stored_values::ValueCounts;

/// A state is hashed at every so many entries: it takes time in proportion to its size.
const HASH_EVERY: u64 = 64;

#[derive(Default)]
pub(super) struct Checks {
    pub(super) switches: Switches,
    /// Everything is looked at every time.
    looks_closely: bool,
    acknowledgements: Acknowledgements,
    elections: Elections,
    leaders: Leaders,
    log_matching: LogMatching,
    configurations: Configurations,
    committed: Committed,
    durable_prefix: DurablePrefix,
    pub(super) agreement: Agreement,
    progress: Progress,
    durability: Durability,
    damage: Damage,
    pub(super) lost_logs: LostLogs,
    reads: Reads,
    pub(super) refusals: Refusals,
    pub(super) forwarding: Forwarding,
    pub(super) client_urls: ClientUrls,
    pub(super) reservations: Reservations,
    retirement: Retirement,
    transfers: Transfers,
    pub(super) model: StoreModel,
    pub(super) past: Past,
    pub(super) selections: Selections,
    pub(super) watches: WatchCounts,
    pub(super) leases: LeaseTimes,
    pub(super) tokens: Tokens,
    pub(super) levels: Levels,
    pub(super) values: ValueCounts,
    pub(super) retention: Retention,
    pub(super) quota: QuotaChecks,
    pub(super) alarm_refusals: u64,
    pub(super) prefix_refusals: u64,
    pub(super) auth: AuthChecks,
    /// How many servers were restarted with the newer program.
    pub(super) upgrades: u64,
    /// How many requests servers refused because the level was too low.
    pub(super) level_refusals: u64,
    /// How many connections of old servers were refused because the level had risen.
    pub(super) old_servers_refused: u64,
    pub(super) undialed_starts: u64,
    pub(super) priority_transfers: u64,
    pub(super) power_cuts_before_a_sync: u64,
    pub(super) reported_rollbacks: u64,
    /// The automatic replacements of empty, moved and rolled-back members.
    replacements: [u64; 3],
    pub(super) unanimous_elections: u64,
    /// How often a cluster at rest had its level, and a history within its limits.
    pub(super) maintained: u64,
    /// How often somebody spoke who must not be listened to.
    pub(super) foreign_messages: BTreeMap<ForeignPeer, u64>,
    /// How often all machines were started again and had the same state.
    pub(super) cold_restarts: u64,
    /// How often a leader was found to lead on while somebody did not hear it.
    pub(super) missed: u64,
    /// How often a cluster without its leader was found to have another one in time.
    pub(super) elections_timed: u64,
    /// How often a random quorum alone was found to make progress.
    pub(super) quorums: u64,
    /// How often a cluster at rest was found to serve.
    pub(super) served: u64,
}

impl Checks {
    pub(super) fn new(plan: &Plan) -> Checks {
        let model = StoreModel::new(plan.store.live_bytes_max);
        Checks { looks_closely: plan.looks_closely, model, ..Checks::default() }
    }

    pub(super) fn on_started(&mut self, member: Member, node: &Node) -> Result<(), Broken> {
        let switches = &self.switches;
        switches.judge(self.progress.on_started(member, node))?;
        self.configurations.on_started(node);
        self.reservations.on_started(node);
        self.damage.on_started(member, node);
        switches.judge(self.lost_logs.on_started(member, node))?;
        switches.judge(self.durable_prefix.on_started(member, node, &self.committed))
    }

    pub(super) fn on_leader(
        &mut self,
        term: Term,
        member: Member,
        node: &Node,
    ) -> Result<(), Broken> {
        self.switches.judge(self.elections.on_leader(term, member))?;
        if node.term() != term {
            // It led for less than a turn.
            return Ok(());
        }
        let index = node.configuration_index();
        if node.term_at(index) != Some(term) {
            let configuration = node.configuration();
            let votes = |voter| self.progress.has_voted(voter, term, member);
            let elected = self.elections.on_elected(term, member, configuration, votes);
            self.switches.judge(elected)?;
        }
        let committed = self.committed.last_before(term);
        self.switches.judge(self.leaders.on_elected(member, node, committed))
    }

    /// A server's turn is over.
    pub(super) fn on_turn(&mut self, member: Member, process: &Process) -> Result<(), Broken> {
        let node = process.node();
        let switches = &self.switches;
        match self.progress.on_seen(member, node) {
            Ok(before) => switches.judge(self.committed.on_seen(member, node, before))?,
            Err(broken) => switches.judge(Err(broken))?,
        }
        switches.judge(self.leaders.on_seen(member, node))?;
        switches.judge(self.configurations.on_seen(member, node))?;
        switches.judge(self.durable_prefix.on_seen(member, node))?;
        switches.judge(self.acknowledgements.on_seen(node))?;
        switches.judge(self.retirement.on_seen(node))?;
        self.damage.on_seen(member, node);
        switches.judge(self.lost_logs.on_seen(member, node))?;
        let Some(machine) = process.driver.replica().machine() else { return Ok(()) };
        let Recording { commands, images, is_restored, slow_commands } = machine.take_recording();
        self.retention.slow_commands += slow_commands;
        for AppliedCommand { index, entry, command, reply } in &commands {
            switches.judge(self.agreement.on_applied(*index, entry, *reply))?;
            switches.judge(self.model.on_applied(*index, command, *reply))?;
            switches.judge(self.client_urls.on_applied(command))?;
        }
        self.client_urls.on_seen(node);
        for image in &images {
            let level = self.model.bounds_at(Index(image.applied())).level;
            switches.judge(self.levels.on_snapshot(image, level))?;
            self.values.on_snapshot(image);
        }
        let store = machine.store();
        if is_restored {
            self.values.on_restored(store);
        }
        let has_loaded_users = is_restored && store.auth().is_enabled();
        self.auth.counts.add_if("auth_loaded_from_a_snapshot", has_loaded_users);
        let is_due = self.looks_closely || store.applied().is_multiple_of(HASH_EVERY);
        if is_due && !commands.is_empty() {
            return self.on_state(store);
        }
        let raises = |it: &AppliedCommand| {
            it.reply == Ok(Applied::Recorded)
                && matches!(leader_action(&it.command), Some(Action::RaiseLevel(_)))
        };
        if is_restored || commands.iter().any(raises) {
            self.leases.counts.add_if(Case::Restored, is_restored && store.leases().count() > 0);
            switches.judge(self.model.check_leases(store))?;
            self.past.restored += u64::from(is_restored && store.history_size().is_some());
            switches.judge(self.past.on_state(&self.model, &store.view()))?;
            self.selections.after_a_snapshot += u64::from(is_restored && store.level().0 > 0);
            self.sample_reads(&store.view())?;
        }
        Ok(())
    }

    /// A server's turn has had these events. Returns whether another configuration is committed.
    pub(super) fn on_configurations(
        &mut self,
        process: &Process,
        events: &[Event],
    ) -> Result<bool, Broken> {
        let Checks { reservations, committed, model, switches, .. } = self;
        reservations.on_events(process.node(), events);
        let checked = reservations.on_committed(committed.last(), |it| committed.term_at(it));
        let has_changed = checked != Ok(false);
        switches.judge(checked.map(drop))?;
        let has_expired = model.leases.live.is_empty();
        switches.judge(reservations.check_idle(has_expired, "the restored lease expires"))?;
        Ok(has_changed)
    }

    /// Compares a store with those of other servers at the same index, and with the model.
    pub(super) fn on_state(&mut self, store: &Store) -> Result<(), Broken> {
        self.switches.judge(self.agreement.on_state(Index(store.applied()), store.hash()))?;
        self.switches.judge(self.model.check_leases(store))?;
        self.sample_reads(&store.view())?;
        self.switches.judge(self.past.on_state(&self.model, &store.view()))
    }

    /// A disk has lost the end of a member's log, from behind `kept` up to `last`.
    pub(super) fn on_end_lost(&mut self, member: Member, last: Index) {
        self.durable_prefix.on_end_lost(member, last);
    }

    /// A leader has begun to replace a member by itself.
    pub(super) fn on_replacement(&mut self, cause: Cause) {
        let kinds = [Cause::Empty, Cause::Moved, Cause::RolledBack];
        self.replacements
            [kinds.iter().position(|it| *it == cause).expect("no other is simulated")] += 1;
    }

    /// A server hears that another one has started again.
    pub(super) fn on_restart_seen(&mut self, by: Member, of: Member) {
        self.durable_prefix.on_restart_seen(by, of);
    }

    /// A message leaves a server.
    pub(super) fn on_spoken(&mut self, envelope: &Envelope, node: &Node) -> Result<(), Broken> {
        let Envelope { from, to, term, message } = envelope;
        self.progress.on_spoken(*from, *term);
        self.acknowledgements.on_said(*from, *term, message);
        self.switches.judge(self.transfers.on_spoken(*from, *to, message))?;
        self.switches.judge(self.damage.on_spoken(*from, message, node))?;
        self.switches.judge(self.lost_logs.on_spoken((*from, *to), *term, message))?;
        let result = match message {
            Message::VoteGranted => self.progress.on_vote(*from, *term, *to),
            Message::VoteRequest { .. } => self.progress.on_vote(*from, *term, *from),
            Message::Append { previous, entries, .. } => {
                self.configurations.on_sent(entries);
                self.log_matching.on_sent(*previous, entries)
            }
            _ => Ok(()),
        };
        self.switches.judge(result)
    }

    /// A message leaves a server for the one that leads, or has led.
    pub(super) fn on_answer(
        &mut self,
        envelope: &Envelope,
        node: &Node,
        leader: &Node,
    ) -> Result<(), Broken> {
        let (Message::AppendAccepted { matched: same_to }
        | Message::AppendAcceptedInPart { verified: same_to, .. }) = envelope.message
        else {
            return Ok(());
        };
        let term = envelope.term;
        self.switches.judge(self.acknowledgements.on_spoken(term, same_to, node, leader))
    }

    /// A client is told that its command was applied. `disks` gives those of some voters, if they
    /// are to be looked at.
    pub(super) fn on_acknowledged<'a>(
        &mut self,
        index: Index,
        reply: Applied,
        node: &Node,
        disks: Option<impl Fn(&[Voter]) -> Disks<'a>>,
    ) -> Result<(), Broken> {
        let checksum = match self.agreement.on_acknowledged(index, reply) {
            Ok(checksum) => checksum,
            Err(broken) => return self.switches.judge(Err(broken)),
        };
        let Some(disks) = disks else { return Ok(()) };
        let mut voters = Vec::new();
        voters.extend(self.committed_voters(self.committed()).map(&disks));
        if node.configuration_index() <= node.commit() {
            // Else it may have been committed before this change began.
            voters.push(disks(node.configuration().outgoing()));
        }
        self.switches.judge(self.durability.on_acknowledged(index, checksum, &voters))
    }

    /// Who votes by the last configuration that is committed up to `index`.
    fn committed_voters(&self, index: Index) -> Option<&[Voter]> {
        let last = self.configurations.committed_at(index, |index| self.committed.term_at(index));
        last.map(Configuration::voters)
    }

    /// A read is answered from a state that has applied everything up to `applied`.
    pub(super) fn on_read(
        &mut self,
        member: Member,
        applied: Index,
        committed: Index,
    ) -> Result<(), Broken> {
        self.switches.judge(self.reads.on_answered(member, applied, committed))
    }

    /// A leader has committed entries up to one of its term, where nobody took more than `known`
    /// for committed. Each configuration among them needs the voters of the one before it, and what
    /// follows it those that it names; `joint` is in force in all of them.
    pub(super) fn on_committed<'a>(
        &mut self,
        node: &Node,
        known: Index,
        joint: Option<&Configuration>,
        disks: impl Fn(&[Voter]) -> Disks<'a>,
    ) -> Result<(), Broken> {
        let mut deciding = self.committed_voters(known).unwrap_or_default();
        let mut decisions: Vec<(Position, Vec<Disks<'a>>)> = Vec::new();
        for (position, next) in self.configurations.within(node, known, node.commit()) {
            let voters = [deciding, next.voters(), next.outgoing()];
            decisions.push((position, voters.map(&disks).into()));
            deciding = next.voters();
        }
        let position = Position { index: node.commit(), term: node.term() };
        let halves = joint.map(|joint| [joint.voters(), joint.outgoing()]);
        let voters = std::iter::once(deciding).chain(halves.into_iter().flatten());
        decisions.push((position, voters.map(&disks).collect()));
        for (position, voters) in decisions {
            self.switches.judge(self.durability.on_committed(position, &voters))?;
        }
        Ok(())
    }

    /// The last index that anybody takes for committed.
    pub(super) fn committed(&self) -> Index {
        self.committed.last()
    }

    /// The term of what is committed there, if somebody has seen it.
    pub(super) fn committed_term_at(&self, index: Index) -> Option<Term> {
        self.committed.term_at(index)
    }

    /// How often each case of levels, transactions and history came about.
    pub(super) fn store_counts(&self) -> [(&'static str, u64); 45] {
        let (Checks { levels, past, retention, .. }, model) = (self, self.model.counts);
        [
            ("store_follows_the_model", model.commands),
            ("upgrade", self.upgrades),
            ("no_command_above_a_member", levels.members_checked),
            ("level_waits_for_a_learner", levels.held_by_learners),
            ("level_is_held", levels.held),
            ("hold_joins_after_the_raise", levels.held_too_late),
            ("level_raised_after_writes", model.raises_after_writes),
            ("level_too_low", self.level_refusals),
            ("old_server_is_not_let_in", self.old_servers_refused),
            ("start_is_heard_without_a_dial", self.undialed_starts),
            ("transfer_for_a_priority", self.priority_transfers),
            ("power_cut_loses_applied_entries", self.power_cuts_before_a_sync),
            ("rollback_is_reported", self.reported_rollbacks),
            ("empty_member_is_replaced", self.replacements[0]),
            ("moved_member_is_replaced", self.replacements[1]),
            ("rolled_back_member_is_replaced", self.replacements[2]),
            ("all_voters_elect_unanimously", self.unanimous_elections),
            ("snapshot_of_version_1", levels.base_snapshots),
            ("snapshot_of_the_previous_release", levels.old_snapshots),
            ("snapshot_of_the_latest_version", levels.latest_snapshots),
            ("level_raised_again", model.later_raises),
            ("retry_across_the_raise", model.repeated_across_the_raise),
            ("history_begins_with_the_level", past.beginnings),
            ("minute_marked", model.minutes),
            ("txn_changes_several_keys", model.txns_of_several_keys),
            ("txn_takes_else", model.else_branches),
            ("txn_repeated", model.repeated_txns),
            ("txn_refused", model.refused_txns),
            ("txn_refused_and_repeated", model.repeated_refused_txns),
            ("txn_results", past.results),
            ("txn_results_compacted", past.compacted_results),
            ("read_at_an_old_revision", past.old_reads),
            ("read_of_changes", past.changes),
            ("read_compacted", past.compacted_reads),
            ("read_in_the_future", past.future_reads),
            ("page_from_another_server", past.pages_elsewhere),
            ("past_after_a_snapshot", past.restored),
            ("compaction_by_age", retention.by_age),
            ("compaction_by_bytes", retention.by_bytes),
            ("compaction_by_count", retention.by_count),
            ("compaction_spares_a_large_delete", retention.spared_deletes),
            ("command_applied_in_a_job", retention.slow_commands),
            ("compaction_by_a_client", model.compactions_by_clients),
            ("compaction_keeps_a_delete", past.deletes_at_compaction),
            ("history_within_its_limits", self.maintained),
        ]
    }

    /// How often each was checked.
    pub(super) fn counts(&self) -> [(&'static str, u64); 30] {
        let foreign_messages = |voice| self.foreign_messages.get(&voice).copied().unwrap_or(0);
        [
            ("election_safety", self.elections.checked),
            ("leader_has_votes", self.elections.votes_checked),
            ("leader_append_only", self.leaders.append_only_checked),
            ("leader_completeness", self.leaders.completeness_checked),
            ("log_matching", self.log_matching.checked),
            ("committed_is_immutable", self.committed.checked),
            ("state_machine_safety", self.agreement.checked),
            ("monotonic_progress", self.progress.checked),
            ("last_configuration_counts", self.configurations.checked),
            ("match_within_durable_prefix", self.durable_prefix.checked),
            ("durable_stays", self.durable_prefix.starts_checked),
            ("acknowledged_is_durable", self.durability.acknowledged_checked),
            ("committed_is_durable", self.durability.committed_checked),
            ("acknowledged_is_the_leaders", self.acknowledgements.checked),
            ("leader_counts_what_it_was_told", self.acknowledgements.counts_checked),
            ("damaged_is_not_acknowledged", self.damage.checked),
            ("read_sees_what_was_committed", self.reads.checked),
            ("refused_does_not_happen", self.refusals.count()),
            ("leader_votes", self.retirement.checked),
            ("transfer_to_the_whole_log", self.transfers.checked),
            ("stranger_is_not_heard", foreign_messages(ForeignPeer::Stranger)),
            ("word_to_another_life_is_not_heard", foreign_messages(ForeignPeer::ToAnotherLife)),
            ("earlier_start_is_not_heard", foreign_messages(ForeignPeer::EarlierStart)),
            ("copy_elsewhere_is_not_heard", foreign_messages(ForeignPeer::CopyElsewhere)),
            ("part_of_another_snapshot_is_not_taken", foreign_messages(ForeignPeer::OtherSnapshot)),
            ("healthy_leader_leads_on", self.missed),
            ("elections_end", self.elections_timed),
            ("quorum_makes_progress", self.quorums),
            ("rest_serves", self.served),
            ("cold_restart", self.cold_restarts),
        ]
    }
}
