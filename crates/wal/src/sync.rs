//! Locking functions that ignore mutex poisoning.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

/// Locks a mutex even if it is poisoned, so that a panic in one thread does not spread to others.
/// The data behind each mutex in this crate is either always consistent, or its owner handles the
/// panic, as the committer does by poisoning the log.
pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Waits on a condition variable, and ignores poisoning like [`locked`].
pub(crate) fn wait<'s, T>(on: &Condvar, guard: MutexGuard<'s, T>) -> MutexGuard<'s, T> {
    on.wait(guard).unwrap_or_else(PoisonError::into_inner)
}
