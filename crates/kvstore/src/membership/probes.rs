//! The latest result of the probe of each address.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Own, Standing};

/// The pause between two probes of one address.
const PROBE_PAUSE: Duration = Duration::from_millis(250);

/// The maximum number of addresses. Reports name further ones, so a peer could add any number.
const ADDRESSES_MAX: usize = 256;

#[derive(Debug, Default)]
struct Probe {
    is_in_flight: bool,
    /// When the last probe ended, and what it found.
    result: Option<(Duration, Option<Standing>)>,
}

/// Each address is probed independently, so that an unreachable machine delays no other report.
#[derive(Debug, Default)]
pub(super) struct Probes(BTreeMap<String, Probe>);

impl Probes {
    /// Forgets all other addresses, and returns those of `targets` that are due.
    pub(super) fn start(&mut self, targets: BTreeSet<String>, now: Duration) -> Vec<String> {
        self.0.retain(|address, _| targets.contains(address));
        let is_due = |address: &String| {
            let probe = self.0.entry(address.clone()).or_default();
            let has_paused = probe.result.as_ref().is_none_or(|(at, _)| now >= *at + PROBE_PAUSE);
            has_paused && !std::mem::replace(&mut probe.is_in_flight, true)
        };
        targets.into_iter().take(ADDRESSES_MAX).filter(is_due).collect()
    }

    pub(super) fn finish(&mut self, address: &str, standing: Option<Standing>, now: Duration) {
        if let Some(probe) = self.0.get_mut(address) {
            *probe = Probe { is_in_flight: false, result: Some((now, standing)) };
        }
    }

    pub(super) fn forget(&mut self, address: &str) {
        self.0.remove(address);
    }

    /// What the last probe of an address has found. The outer option is `None` until one has ended.
    pub(super) fn result(&self, address: &str) -> Option<Option<&Standing>> {
        self.0.get(address)?.result.as_ref().map(|(_, standing)| standing.as_ref())
    }

    /// Whether every address has been tried, so that a missing report means something.
    pub(super) fn is_complete(&self) -> bool {
        self.0.values().all(|probe| probe.result.is_some())
    }

    /// The processes that were found at the addresses that they claim. Those whose directories
    /// belong to another cluster are left out.
    pub(super) fn found(&self, own: &Own<'_>) -> impl Iterator<Item = &Standing> {
        self.responses(own).filter(|(address, it)| it.address == *address).map(|(_, it)| it)
    }

    /// The leader of the latest term. That term may be lower than this server's own.
    pub(super) fn leader(&self, own: &Own<'_>) -> Option<&Standing> {
        let term_led = |it: &Standing| Some(it.log.as_ref()?.leadership.as_ref()?.term);
        let leaders = self.responses(own).map(|(_, it)| it).filter(|it| term_led(it).is_some());
        leaders.max_by_key(|it| term_led(it))
    }

    /// The addresses that the responding servers claim or list.
    pub(super) fn reported_addresses(&self, own: &Own<'_>) -> impl Iterator<Item = &str> {
        self.responses(own).flat_map(|(_, standing)| {
            let listed = standing.log.iter().flat_map(|log| log.members.addresses());
            listed.map(|(_, address)| address).chain([&*standing.address])
        })
    }

    fn responses(&self, own: &Own<'_>) -> impl Iterator<Item = (&str, &Standing)> {
        let ours = own.cluster_id();
        let all = self.0.keys().filter_map(|address| Some((&**address, self.result(address)??)));
        all.filter(move |(_, it)| it.cluster_id.zip(ours).is_none_or(|(one, other)| one == other))
    }
}
