//! The node's pseudorandom number generator. The caller supplies the seed, so runs are
//! reproducible. The output must be uniformly distributed, but need not be unpredictable.

/// `SplitMix64` (Steele, Lea, Flood: "Fast splittable pseudorandom number generators", 2014).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Random {
    state: u64,
}

impl Random {
    pub(super) fn new(seed: u64) -> Self {
        Self { state: seed }
    }

    fn next(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.state;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// Returns a number in `low..=high`, or `low` if that range is empty.
    pub(super) fn between(&mut self, low: u32, high: u32) -> u32 {
        if low >= high {
            return low;
        }
        let span = u64::from(high.saturating_sub(low)) + 1;
        // The modulo bias is negligible, because the span has at most 32 bits and the random number
        // has 64.
        low + u32::try_from(self.next() % span).unwrap_or(0)
    }
}
