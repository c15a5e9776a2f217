//! The keys and values of every measurement.

/// The default number of keys.
pub const KEYS: u64 = 100_000;

/// The default size of a value.
pub const VALUE_BYTES: usize = 100;

/// The ten digits of a key and a space, with which each of its values starts.
fn header(key: u64) -> [u8; 11] {
    let mut header = *b"0000000000 ";
    let mut left = key;
    for digit in header[..10].iter_mut().rev() {
        *digit += (left % 10) as u8;
        left /= 10;
    }
    header
}

/// Overwrites `value` with the key's header and incompressible bytes that depend on `stamp`.
pub fn write_value(value: &mut [u8], key: u64, stamp: u64) {
    let mut random = SplitMix(SplitMix(stamp).next() ^ key);
    let (words, rest) = value.as_chunks_mut();
    words.fill_with(|| random.next().to_le_bytes());
    rest.fill_with(|| random.next() as u8);
    value.iter_mut().zip(header(key)).for_each(|(byte, digit)| *byte = digit);
}

/// The result of [`write_value`] for the default size.
pub fn value(key: u64, stamp: u64) -> [u8; VALUE_BYTES] {
    let mut value = [0; VALUE_BYTES];
    write_value(&mut value, key, stamp);
    value
}

/// Whether `found` is a value of this key and has this size.
pub fn is_sized_value_of(key: u64, found: &[u8], bytes: usize) -> bool {
    found.len() == bytes && found.starts_with(&header(key))
}

/// Whether `found` is a value of this key and has the default size.
pub fn is_value_of(key: u64, found: &[u8]) -> bool {
    is_sized_value_of(key, found, VALUE_BYTES)
}

/// Numbers without a pattern, the same in every run: <https://prng.di.unimi.it/splitmix64.c>.
#[derive(Clone, Debug)]
pub struct SplitMix(pub u64);

impl SplitMix {
    /// The next number.
    #[expect(clippy::should_implement_trait, reason = "it never ends, so it is no iterator")]
    pub fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }
}

#[cfg(test)]
mod tests {
    use super::{VALUE_BYTES, is_value_of, value};

    #[test]
    fn a_value_tells_its_key() {
        let written = value(17, u64::MAX);
        assert!(is_value_of(17, &written));
        assert!(!is_value_of(1, &written), "a value of another key is wrong");
        assert!(!is_value_of(17, &written[..VALUE_BYTES - 1]), "a value that was cut is wrong");
    }
}
