//! Shortens the tests that sweep over many cases, such as every crash point.
//!
//! `cargo test` runs a part of the cases, and always the same part. With `FULL_SWEEPS=1`, which
//! `.ci/run` sets, it runs all of them.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;

fn is_full() -> bool {
    std::env::var_os("FULL_SWEEPS").is_some_and(|value| value != "0" && !value.is_empty())
}

/// Returns `full` in a full sweep, and otherwise `reduced`.
pub fn size<T>(full: T, reduced: T) -> T {
    if is_full() { full } else { reduced }
}

/// Returns all cases in a full sweep. Otherwise, it returns the first one and about one in
/// `one_in` of the others.
pub fn sample<T>(cases: impl IntoIterator<Item = T>, one_in: u64) -> impl Iterator<Item = T> {
    choose(cases, size(1, one_in))
}

/// The seeds of a test that is too slow to run many cases with each commit. `FAULT_SEEDS=10..50`
/// replaces the `usual` ones.
pub fn fault_seeds(usual: Range<u64>) -> Range<u64> {
    let Ok(text) = std::env::var("FAULT_SEEDS") else { return usual };
    let range = text.split_once("..").and_then(|(a, b)| Some(a.parse().ok()?..b.parse().ok()?));
    assert!(range.is_some(), "FAULT_SEEDS must be a range such as 10..50");
    range.unwrap_or(usual)
}

fn choose<T>(cases: impl IntoIterator<Item = T>, one_in: u64) -> impl Iterator<Item = T> {
    // Operations repeat in cycles, so a fixed stride could miss every operation of one kind.
    let is_chosen = move |position: u64| {
        let mut hasher = DefaultHasher::new();
        position.hash(&mut hasher);
        position == 0 || hasher.finish().is_multiple_of(one_in)
    };
    (0..).zip(cases).filter(move |(position, _)| is_chosen(*position)).map(|(_, case)| case)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::choose;

    #[test]
    fn a_full_sweep_has_every_case() {
        assert!(choose(0..100, 1).eq(0..100));
    }

    #[test]
    fn a_sample_is_repeatable_and_has_cases_from_every_place_in_a_cycle() {
        let chosen: Vec<u32> = choose(0..1000, 8).collect();
        assert!(choose(0..1000, 8).eq(chosen.iter().copied()));
        assert!((80..170).contains(&chosen.len()), "{} cases", chosen.len());
        assert_eq!(chosen.iter().map(|case| case % 8).collect::<BTreeSet<_>>().len(), 8);
        assert!(choose(["only"], 1000).eq(["only"]));
    }
}
