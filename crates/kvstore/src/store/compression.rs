//! Compressed log entries, which a leader writes from feature level 4 on.
//!
//! ```text
//! u8 version (5) | u32 length of the command | u32 length of the block | LZ4 block | padding
//! ```
//!
//! The numbers are little-endian. The command has one of the other versions. No client can submit
//! a compressed command, but from level 6 on, a member can forward one.
//!
//! The leader compresses a command once, before Raft sees it, so the followers, the network and
//! continuous backups all benefit. A dictionary would compress better, but every reader of the log
//! would need it.

use std::borrow::Cow;

use bytes::{BufMut, Bytes};

use super::codec::DecodeError;
use super::command::Undecodable;

/// The first byte of a compressed command.
pub(super) const COMPRESSED_VERSION: u8 = 5;

/// Not zero, so that a padded sector does not look like one that was never written.
const PADDING: u8 = 0xff;

const HEADER_BYTES: usize = 9;

/// The log writes whole sectors, so a shorter command has little to gain.
const COMMAND_BYTES_MIN: usize = 1024;

/// An entry is padded until its command is at most this many times as long. Raft limits the work of
/// a turn and of a restart by the size of the entries, so that size has to stay meaningful.
const EXPANSION_MAX: usize = 4;

/// With this many literals in an LZ4 token, further bytes add to their number.
const TOKEN_LITERALS_MAX: usize = 15;

/// While no command compresses, this many are skipped between two attempts.
const SKIPS_MAX: u32 = 31;

/// Which commands a leader compresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    /// Large commands that become at least an eighth shorter.
    IfWorthwhile,
    /// All commands, so that a test with small values has compressed entries.
    Always,
}

/// Turns commands into log entries.
#[derive(Debug)]
pub struct Compressor {
    policy: Compression,
    /// How many large commands in a row did not compress.
    failures: u32,
    /// How many large commands are not tried, so that encrypted values cost little time.
    skips_left: u32,
}

impl Compressor {
    /// Returns a compressor that tries the next large command.
    #[must_use]
    pub fn new(policy: Compression) -> Compressor {
        Compressor { policy, failures: 0, skips_left: 0 }
    }

    /// Returns the log entry for a command.
    #[inline]
    pub fn entry_for(&mut self, command: Bytes) -> Bytes {
        self.compress(&command).and_then(|whole| whole.entry_for(&command)).unwrap_or(command)
    }

    /// Compresses the end of a command, if the policy says so.
    #[inline]
    pub(crate) fn compress(&mut self, suffix: &[u8]) -> Option<CompressedSuffix> {
        match self.policy {
            Compression::IfWorthwhile if suffix.len() < COMMAND_BYTES_MIN => None,
            Compression::IfWorthwhile => self.attempt(suffix),
            Compression::Always => Some(CompressedSuffix::new(suffix)),
        }
    }

    fn attempt(&mut self, suffix: &[u8]) -> Option<CompressedSuffix> {
        if let Some(left) = self.skips_left.checked_sub(1) {
            self.skips_left = left;
            return None;
        }
        let compressed = CompressedSuffix::new(suffix);
        let is_worthwhile = HEADER_BYTES + compressed.block.len() <= suffix.len() / 8 * 7;
        self.failures = if is_worthwhile { 0 } else { self.failures.saturating_add(1) };
        self.skips_left = (self.failures / 4).min(SKIPS_MAX);
        is_worthwhile.then_some(compressed)
    }
}

/// The last bytes of a command as an LZ4 block. An I/O thread can compress them before the event
/// loop knows the session and the envelope that will precede them.
#[derive(Debug)]
pub(crate) struct CompressedSuffix {
    block: Vec<u8>,
    expanded_bytes: usize,
}

impl CompressedSuffix {
    fn new(suffix: &[u8]) -> Self {
        Self { block: lz4_flex::block::compress(suffix), expanded_bytes: suffix.len() }
    }

    /// The memory that it takes.
    #[cfg(feature = "service")]
    pub(crate) fn bytes(&self) -> usize {
        self.block.capacity()
    }

    /// The whole command of a compressed entry.
    #[cfg(feature = "service")]
    pub(crate) fn of_entry(entry: &[u8]) -> Option<Self> {
        let (block, expanded_bytes) = parse(entry)?;
        Some(Self { block: block.to_vec(), expanded_bytes })
    }

    /// The compressed entry for a command that ends with this suffix.
    ///
    /// A block begins with a run of literals, and its matches count backwards from their own
    /// position. The bytes before the suffix therefore only have to join that run.
    pub(crate) fn entry_for(&self, command: &[u8]) -> Option<Bytes> {
        let prefix = command.get(..command.len().checked_sub(self.expanded_bytes)?)?;
        let (&token, mut rest) = self.block.split_first()?;
        let mut literals = usize::from(token >> 4);
        let mut is_continued = literals == TOKEN_LITERALS_MAX;
        while is_continued {
            let more = *rest.split_off_first()?;
            literals += usize::from(more);
            is_continued = more == u8::MAX;
        }
        literals += prefix.len();
        let excess = literals.checked_sub(TOKEN_LITERALS_MAX);
        let block_bytes = 1 + excess.map_or(0, |it| it / 255 + 1) + prefix.len() + rest.len();
        let entry_bytes = (HEADER_BYTES + block_bytes).max(command.len().div_ceil(EXPANSION_MAX));

        let mut entry = Vec::with_capacity(entry_bytes);
        entry.put_u8(COMPRESSED_VERSION);
        entry.put_u32_le(u32::try_from(command.len()).ok()?);
        entry.put_u32_le(u32::try_from(block_bytes).ok()?);
        entry.put_u8(u8::try_from(literals.min(TOKEN_LITERALS_MAX)).ok()? << 4 | token & 0x0f);
        if let Some(excess) = excess {
            entry.put_bytes(u8::MAX, excess / 255);
            entry.put_u8(u8::try_from(excess % 255).ok()?);
        }
        entry.put_slice(prefix);
        entry.put_slice(rest);
        entry.resize(entry_bytes, PADDING);
        debug_assert_eq!(decompress(&entry).as_deref(), Some(command), "it has another suffix");
        Some(entry.into())
    }
}

/// Returns the command of a log entry.
///
/// # Errors
/// The entry is compressed and malformed.
#[inline]
pub fn expand(entry: &[u8]) -> Result<Cow<'_, [u8]>, Undecodable> {
    if entry.first() != Some(&COMPRESSED_VERSION) {
        return Ok(Cow::Borrowed(entry));
    }
    let malformed = || DecodeError::malformed("a command", "it cannot be decompressed");
    Ok(Cow::Owned(decompress(entry).ok_or_else(malformed)?))
}

#[inline(never)]
fn decompress(entry: &[u8]) -> Option<Vec<u8>> {
    let (block, command_bytes) = parse(entry)?;
    lz4_flex::block::decompress(block, command_bytes).ok().filter(|it| it.len() == command_bytes)
}

/// The block of a compressed entry, and the length of its command.
fn parse(entry: &[u8]) -> Option<(&[u8], usize)> {
    let (&[COMPRESSED_VERSION, a, b, c, d, e, f, g, h], rest) = entry.split_first_chunk()? else {
        return None;
    };
    let length = |bytes| usize::try_from(u32::from_le_bytes(bytes)).ok();
    let command_bytes =
        length([a, b, c, d]).filter(|it| it.div_ceil(EXPANSION_MAX) <= entry.len())?;
    Some((rest.get(..length([e, f, g, h])?)?, command_bytes))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::inline::InlineStore;
    use crate::store::command::{Command, CommandLimits, describe, validate};
    use crate::store::{Condition, Operation, Store, StoreLimits};

    fn set(value: &[u8]) -> Bytes {
        let operation = Operation::Set { key: b"k", value, condition: Condition::None };
        Command { session: None, operation }.to_bytes()
    }

    #[test]
    fn a_recorded_entry_is_applied_like_its_command() {
        let entry = b"\x05\x2f\0\0\0\x12\0\0\0\x7f\x01\0\0\x01k\x28a\x01\0\x0f\x60aaaaa\0";
        let command = set(&[b'a'; 40]);
        assert_eq!(Compressor::new(Compression::Always).entry_for(command.clone()), &entry[..]);
        assert_eq!(describe(entry), describe(&command));
        let digest = |entry: &Bytes| {
            let mut store = Store::new(StoreLimits::default());
            store.apply(1, entry).unwrap();
            store.hash()
        };
        assert_eq!(digest(&Bytes::from_static(entry)), digest(&command));
    }

    #[test]
    fn short_and_random_commands_stay_as_they_are() {
        let mut random = [0; 8192];
        getrandom::fill(&mut random).unwrap();
        for command in [set(&[0; 1000]), set(&random)] {
            assert_eq!(
                Compressor::new(Compression::IfWorthwhile).entry_for(command.clone()),
                command
            );
        }
    }

    #[test]
    fn compression_resumes_after_many_random_commands() {
        let (mut compressor, mut random) = (Compressor::new(Compression::IfWorthwhile), [0; 2048]);
        getrandom::fill(&mut random).unwrap();
        (0..5000).for_each(|_| drop(compressor.entry_for(set(&random))));
        let plain = (0..100).filter(|_| compressor.entry_for(set(&[0; 2048])).len() > 2048).count();
        assert!((1..=SKIPS_MAX as usize).contains(&plain), "{plain}");
    }

    #[test]
    fn an_entry_expands_to_at_most_four_times_its_size() {
        let command = set(&vec![0; 1 << 20]);
        let entry = Compressor::new(Compression::IfWorthwhile).entry_for(command.clone());
        assert_eq!(entry.len(), command.len().div_ceil(4));
        assert_eq!(expand(&entry).unwrap(), &command[..]);
        assert!(expand(&entry[..entry.len() - 1]).is_err());
    }

    #[test]
    fn a_client_cannot_submit_a_compressed_command() {
        let entry = Compressor::new(Compression::Always).entry_for(set(b"v"));
        assert!(validate(&entry, &CommandLimits::default()).is_err());
    }

    proptest! {
        #[test]
        fn any_suffix_can_be_compressed_before_the_bytes_that_precede_it(
            (noise, repeats) in (proptest::collection::vec(any::<u8>(), 0..900), 0..900_usize),
            start in any::<proptest::sample::Index>(),
        ) {
            let command = [noise, vec![7; repeats]].concat();
            let suffix = CompressedSuffix::new(&command[start.index(command.len() + 1)..]);
            let entry = suffix.entry_for(&command).unwrap();
            prop_assert_eq!(expand(&entry).unwrap(), &command[..]);
        }

        #[test]
        fn every_command_comes_back_and_damage_causes_no_panic(
            value in proptest::collection::vec(0..3_u8, 0..3000),
            (at, byte) in any::<(proptest::sample::Index, u8)>(),
        ) {
            let mut entry = Compressor::new(Compression::Always).entry_for(set(&value)).to_vec();
            prop_assert_eq!(expand(&entry).unwrap(), &set(&value)[..]);
            *at.get_mut(&mut entry) = byte;
            prop_assert!(expand(&entry).map_or(0, |it| it.len()) <= 4 * entry.len());
        }
    }
}
