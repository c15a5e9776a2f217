//! The processes below this one. A process group would miss those that have left it, and would take
//! the terminal away from the command.

use std::collections::BTreeMap;

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::platform;

/// The descendants of this process, parents before their children, so that no script goes on to its
/// next line when they are killed in this order. `spared` are left out with all below them.
pub(super) fn descendants(spared: &[Pid]) -> Vec<Pid> {
    let mut children = BTreeMap::<Pid, Vec<Pid>>::new();
    for (process, parent) in platform::processes() {
        children.entry(parent).or_default().push(process);
    }
    let (mut found, mut next) = (vec![Pid::this()], 0);
    while let Some(parent) = found.get(next) {
        let below = children.remove(parent).unwrap_or_default();
        found.extend(below.into_iter().filter(|process| !spared.contains(process)));
        next += 1;
    }
    found.split_off(1)
}

/// Sends them a signal, and says how many have got it.
pub(super) fn signal_descendants(signal: Signal, spared: &[Pid]) -> usize {
    descendants(spared).into_iter().filter(|process| kill(*process, signal).is_ok()).count()
}

/// One of them that belongs to another user, and so takes no signals from this process.
pub(super) fn unkillable_descendant(spared: &[Pid]) -> Option<Pid> {
    descendants(spared).into_iter().find(|process| kill(*process, None) == Err(Errno::EPERM))
}
