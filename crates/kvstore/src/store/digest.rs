//! A 64-bit digest with a fixed definition, so that replicas of different builds agree on it. It
//! guards against bugs and mix-ups, not against an adversary.

use super::action::Applied;
use super::mutation::LogCommand;
use super::record::Record;
use super::reply::{EntryRef, KeyState, Outcome, Reply};
use super::value::LoadError;
use crate::store::codec;
use arrayvec::ArrayVec;
use bytes::BytesMut;

/// Numbers with well spread bits: the fractions of the golden ratio and of pi.
const STATE_SEED: u64 = 0x9e37_79b9_7f4a_7c15;
const WORD_KEY: u64 = 0x243f_6a88_85a3_08d3;

/// The digest of a shorter command overlaps with the other work on that command anyway.
const TOGETHER_BYTES_MIN: usize = 256;

/// The number of byte strings that [`Digest::of_each`] digests at once.
const LANES: usize = 4;

/// A digest in the making. What is fed in is framed by its length, so that `ab`, `c` and `a`, `bc`
/// differ.
#[derive(Clone, Debug)]
pub(crate) struct Digest {
    state: u64,
}

/// What a digest of a store is fed for each value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Coverage {
    /// Its bytes. This is the released digest.
    Values,
    /// Its length and checksum, so that no value is loaded.
    Checksums,
}

impl Digest {
    pub(crate) fn new() -> Digest {
        Digest { state: STATE_SEED }
    }

    /// Digests one byte string alone.
    pub(crate) fn of(bytes: &[u8]) -> u64 {
        let mut digest = Digest::new();
        digest.bytes(bytes);
        digest.finish()
    }

    /// Digests each byte string alone. A step of one digest must wait for the previous step, so the
    /// processor can take the steps of several digests in little more than the time of one.
    fn of_each(strings: [&[u8]; LANES]) -> [u64; LANES] {
        let [mut a, mut b, mut c, mut d] = strings.map(|bytes| {
            let mut digest = Digest::new();
            digest.word(bytes.len() as u64);
            digest
        });
        let [first, second, third, fourth] = strings.map(|bytes| bytes.as_chunks::<8>().0);
        let rows = first.iter().zip(second).zip(third).zip(fourth);
        let fed_bytes = 8 * rows.len();
        for (((first, second), third), fourth) in rows {
            a.word(u64::from_le_bytes(*first));
            b.word(u64::from_le_bytes(*second));
            c.word(u64::from_le_bytes(*third));
            d.word(u64::from_le_bytes(*fourth));
        }
        let [first, second, third, fourth] = strings.map(|bytes| bytes.split_at(fed_bytes).1);
        [(a, first), (b, second), (c, third), (d, fourth)].map(|(mut digest, rest)| {
            digest.content(rest);
            digest.finish()
        })
    }

    /// Feeds a number.
    #[inline]
    pub(crate) fn word(&mut self, word: u64) {
        // A folded multiplication: every bit of the input reaches every bit of the state.
        let product = u128::from(self.state ^ word) * u128::from(WORD_KEY ^ word.rotate_left(32));
        let folded = (product as u64) ^ ((product >> 64) as u64);
        self.state = folded.wrapping_add(STATE_SEED).rotate_left(23) ^ word;
    }

    /// Feeds a byte string and its length.
    pub(crate) fn bytes(&mut self, bytes: &[u8]) {
        self.word(bytes.len() as u64);
        self.content(bytes);
    }

    /// Feeds a byte string without its length.
    fn content(&mut self, bytes: &[u8]) {
        let (words, tail) = bytes.as_chunks::<8>();
        for word in words {
            self.word(u64::from_le_bytes(*word));
        }
        let mut last = [0u8; 8];
        for (to, from) in last.iter_mut().zip(tail) {
            *to = *from;
        }
        self.word(u64::from_le_bytes(last));
    }

    /// Feeds the encoding of a value.
    pub(super) fn encoded(&mut self, value: &impl serde::Serialize) {
        let mut encoded = BytesMut::new();
        codec::append(&mut encoded, value);
        self.bytes(&encoded);
    }

    /// The digest of all that was fed.
    pub(crate) fn finish(mut self) -> u64 {
        self.word(STATE_SEED);
        self.state
    }
}

impl LogCommand<'_> {
    /// The digest by which a session recognizes a retry of this command.
    pub(super) fn body_digest(&self) -> u64 {
        self.body_digest.unwrap_or_else(|| Digest::of(self.body_bytes))
    }

    /// Computes the digests of long commands ahead of their use, several at a time.
    pub(crate) fn digest_together<'a>(commands: impl Iterator<Item = &'a mut Self>)
    where
        Self: 'a,
    {
        let mut long =
            commands.filter(|it| it.session.is_some() && it.body_bytes.len() >= TOGETHER_BYTES_MIN);
        loop {
            let group: ArrayVec<_, LANES> = long.by_ref().take(LANES).collect();
            let [first, _, ..] = group.as_slice() else { return };
            let strings = std::array::from_fn(|lane| group.get(lane).unwrap_or(first).body_bytes);
            for (command, digest) in group.into_iter().zip(Digest::of_each(strings)) {
                command.body_digest = Some(digest);
            }
        }
    }
}

impl Applied {
    /// Feeds a reply as the first release does, and anything else by its bytes, not its words.
    pub(super) fn digest(&self, digest: &mut Digest) {
        if let Applied::Reply(reply) = self {
            return reply.digest(digest);
        }
        digest.encoded(self);
    }
}

impl Reply {
    /// Feeds every field, so that replicas can compare the replies that they keep.
    pub(super) fn digest(&self, digest: &mut Digest) {
        digest.word(self.revision.0);
        match self.outcome {
            Outcome::Set(state) => {
                digest.word(0);
                state.digest(digest);
            }
            Outcome::Deleted { keys } => {
                digest.word(1);
                digest.word(keys);
            }
            Outcome::ConditionFailed { found: None } => digest.word(2),
            Outcome::ConditionFailed { found: Some(state) } => {
                digest.word(3);
                state.digest(digest);
            }
            Outcome::Refused(refusal) => {
                digest.word(4);
                digest.bytes(refusal.to_string().as_bytes());
            }
        }
    }
}

impl Record {
    /// Feeds the key with all that is kept with it.
    pub(super) fn digest(&self, digest: &mut Digest, coverage: Coverage) -> Result<(), LoadError> {
        digest.bytes(self.key());
        self.digest_without_key(digest, coverage)
    }

    /// Feeds value, numbers and lease.
    pub(super) fn digest_without_key(
        &self,
        digest: &mut Digest,
        coverage: Coverage,
    ) -> Result<(), LoadError> {
        match coverage {
            Coverage::Values => self.load()?.entry().digest_without_key(digest),
            Coverage::Checksums => {
                digest.word((self.value_len() as u64) << 32 | u64::from(self.value_checksum()));
                self.without_value().digest_without_key(digest);
            }
        }
        Ok(())
    }
}

impl EntryRef<'_> {
    /// Feeds the key with all that is kept with it.
    pub(super) fn digest(&self, digest: &mut Digest) {
        digest.bytes(self.key);
        self.digest_without_key(digest);
    }

    /// Feeds value, numbers and lease.
    pub(super) fn digest_without_key(&self, digest: &mut Digest) {
        digest.bytes(self.value);
        self.state.digest(digest);
        if let Some(lease) = self.lease {
            digest.word(lease.get());
        }
    }
}

impl KeyState {
    /// Feeds the three numbers.
    pub(super) fn digest(&self, digest: &mut Digest) {
        digest.word(self.create_revision.0);
        digest.word(self.mod_revision.0);
        digest.word(self.version);
    }
}

#[cfg(test)]
mod tests {
    use super::{Digest, LogCommand};
    use crate::store::command::{Command, Condition, Operation, SessionId, SessionTag};
    use std::collections::BTreeSet;

    #[test]
    fn the_definition_does_not_change() {
        assert_eq!(
            (Digest::of(b""), Digest::of(b"set ana 4")),
            (16_580_898_715_867_598_542, 15_057_489_505_074_403_892)
        );
    }

    #[test]
    fn commands_have_the_same_digests_together_as_alone() {
        let values: Vec<u8> = (0..5000_u32).map(|at| (at * at % 251) as u8).collect();
        let session = SessionId { start: 0, nonce: 1 };
        let session = Some(SessionTag { session, sequence: 1, lowest_unanswered: 1 });
        let encoded = [300, 4096, 0, 301, 307, 4096, 4090, 20, 256, 1000, 999].map(|length| {
            let value = &values[length / 7..][..length];
            let operation = Operation::Set { key: b"a", value, condition: Condition::None };
            Command { session, operation }.to_bytes()
        });
        for (count, together) in (0..).zip([0, 0, 2, 2, 3, 4, 4, 6, 6, 7, 8, 8]) {
            let decode = |bytes| LogCommand::from_bytes(bytes).unwrap();
            let mut commands: Vec<_> = encoded[..count].iter().map(|it| decode(it)).collect();
            LogCommand::digest_together(commands.iter_mut());
            assert_eq!(commands.iter().filter(|it| it.body_digest.is_some()).count(), together);
            assert!(commands.iter().all(|it| it.body_digest() == Digest::of(it.body_bytes)));
        }
    }

    #[test]
    fn neighbours_do_not_collide() {
        let mut seen = BTreeSet::new();
        let mut inputs = 0;
        for length in 0..40 {
            for position in 0..length.max(1) {
                for bit in 0..8 {
                    let mut bytes = vec![0u8; length];
                    if let Some(byte) = bytes.get_mut(position) {
                        *byte = 1 << bit;
                    } else if bit > 0 {
                        continue;
                    }
                    inputs += 1;
                    assert!(seen.insert(Digest::of(&bytes)), "{bytes:?} collides");
                }
            }
        }
        assert_eq!(seen.len(), inputs);
    }

    #[test]
    fn the_same_bytes_in_other_pieces_differ() {
        let mut one = Digest::new();
        one.bytes(b"ab");
        one.bytes(b"c");
        let mut other = Digest::new();
        other.bytes(b"a");
        other.bytes(b"bc");
        assert_ne!(one.finish(), other.finish());
    }
}
