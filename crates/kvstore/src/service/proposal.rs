//! A validated command, and the log entry that is made of it.

use std::borrow::Cow;
use std::sync::{Arc, OnceLock};

use bytes::{BufMut, Bytes, BytesMut};

use super::error::ServiceError;
use crate::store::auth::Envelope;
use crate::store::command::{
    self, Command, CommandLimits, EncodedBody, Invalid, SHORT_KEY_BYTES_MAX, has_session,
};
use crate::store::compression::{CompressedSuffix, Compressor, expand};
use crate::store::cost::growth_max;
use crate::store::nested::{NESTED_ITEMS_MAX, NestedTxn};
use crate::store::prefix_quota::PrefixWrites;
use crate::store::{
    self, Class, Extension, FeatureLevel, Keys, LoadError, LogCommand, Mutation, SessionTag, Store,
    Undecodable, codec,
};

/// The largest value below [`FeatureLevel::ETCD`]: the limit of the releases before it.
const OLD_VALUE_BYTES_MAX: u32 = 1 << 20;

/// The room before a put for its envelope and its session. It suffices unless the caller is a
/// certificate with a long name.
const HEADROOM_BYTES: usize = 64;

/// A command without a session begins with its version and an empty `Option`.
const PLAIN_HEAD_BYTES: usize = 2;

/// Where the check of a command's values leaves its result, with what a large transaction does to
/// the keys that have a quota. The check stops early if the service drops this.
pub(super) type CheckResult = OnceLock<Result<Option<PrefixWrites>, LoadError>>;

/// A command that has been validated. Only such a command can be proposed.
#[derive(Clone, Debug)]
pub struct Proposal {
    /// The command, after `start` bytes of headroom.
    buffer: Bytes,
    start: usize,
    /// The buffer is a part of a larger one.
    is_shared: bool,
    /// The session that the forwarder has given it. The command may lack it until it is assembled.
    pub(super) session: Option<SessionTag>,
    pub(super) level: FeatureLevel,
    /// The number of keys that it may create, at most.
    set_count: u32,
    kept_values: u32,
    /// The size of the parts that it joins.
    uploaded_bytes: u32,
    /// It may compare or keep values.
    pub(super) uses_values: bool,
    /// It is a compaction or an administrative command, which does not wait for admission.
    pub(super) is_urgent: bool,
    /// It ends an upload, so its keys are known only after the check of its values.
    pub(super) is_large: bool,
    /// The check of those values, once it has ended.
    pub(super) checked_values: Option<Arc<CheckResult>>,
    reads: Option<Box<[Keys]>>,
    /// The end of the command, if it was compressed before it reached the event loop.
    compressed: Option<Arc<CompressedSuffix>>,
}

impl Proposal {
    /// A command that the service itself has made, and that no client may send.
    pub(super) fn internal(command: &Extension) -> Proposal {
        Proposal::valid(command.to_bytes(None), command.level(), &command.clone().into())
    }

    #[inline]
    fn valid(command: Bytes, level: FeatureLevel, mutation: &Mutation<'_>) -> Proposal {
        let small = |number: u64| u32::try_from(number).unwrap_or(u32::MAX);
        let kept_values = small(mutation.kept_value_count() as u64);
        Proposal {
            buffer: command,
            start: 0,
            is_shared: false,
            session: None,
            level,
            set_count: small(mutation.set_count()),
            kept_values,
            uploaded_bytes: small(mutation.uploaded_bytes()),
            uses_values: kept_values > 0 || mutation.may_compare_values(),
            is_urgent: match mutation {
                Mutation::Compact(..) => true,
                Mutation::UploadPart(_) => false,
                other => other.class() != Class::Data,
            },
            is_large: matches!(mutation, Mutation::LargeTxn(_)),
            checked_values: None,
            reads: None,
            compressed: None,
        }
    }

    /// Validates an encoded [command](crate::store::command).
    ///
    /// # Errors
    /// It is malformed, exceeds a limit, or is reserved for the leader.
    pub fn new(command: Bytes, limits: &CommandLimits) -> Result<Proposal, ServiceError> {
        let (level, mutation) = command::decode_valid(&command, limits)?;
        let valid = Proposal::valid(Bytes::new(), level, &mutation);
        Ok(Proposal { buffer: command, is_shared: true, ..valid })
    }

    /// The same for a command that a member has forwarded, which may be compressed.
    pub(super) fn forwarded(
        entry: Bytes,
        limits: &CommandLimits,
    ) -> Result<Proposal, ServiceError> {
        let Cow::Owned(command) = expand(&entry).map_err(Invalid::from)? else {
            return Proposal::new(entry, limits);
        };
        let compressed = CompressedSuffix::of_entry(&entry).map(Arc::new);
        Ok(Proposal { is_shared: false, compressed, ..Proposal::new(command.into(), limits)? })
    }

    /// Validates and encodes a put or a delete, without decoding it again.
    ///
    /// # Errors
    /// It exceeds a limit.
    pub fn of_operation(
        operation: store::Operation<'_>,
        limits: &CommandLimits,
    ) -> Result<Proposal, ServiceError> {
        // The lengths and the condition take at most as much as the headroom.
        let mut buffer = BytesMut::with_capacity(2 * HEADROOM_BYTES + operation.payload_bytes());
        buffer.put_bytes(0, HEADROOM_BYTES);
        Command { session: None, operation }.encode(&mut buffer);
        let command = (buffer.freeze(), HEADROOM_BYTES);
        Proposal::encoded(command, EncodedBody::Operation(operation), limits)
    }

    /// The same for a transaction that fits in one log entry.
    ///
    /// # Errors
    /// It is malformed, or exceeds a limit.
    pub fn of_txn(txn: NestedTxn, limits: &CommandLimits) -> Result<Proposal, ServiceError> {
        txn.check_log_entry().map_err(|error| Invalid::from(Undecodable::from(error)))?;
        let extension = Box::new(Extension::Txn(txn));
        let command = (extension.to_bytes(None), 0);
        Proposal::encoded(command, EncodedBody::Extension(extension), limits)
    }

    #[inline]
    fn encoded(
        (buffer, start): (Bytes, usize),
        body: EncodedBody<'_>,
        limits: &CommandLimits,
    ) -> Result<Proposal, ServiceError> {
        let (level, mutation) = (body.level(), body.validate(limits)?);
        let proposal = Proposal { start, ..Proposal::valid(buffer, level, &mutation) };
        command::check_size("request", proposal.command(), limits.command_bytes_max)?;
        debug_assert_eq!(
            command::validate(proposal.command(), limits),
            Ok(()),
            "every member must decode it"
        );
        Ok(proposal)
    }

    /// The encoded command.
    #[must_use]
    #[inline]
    pub fn command(&self) -> &[u8] {
        self.buffer.get(self.start..).unwrap_or_default()
    }

    /// The same, as a reference that can outlive the proposal.
    pub(crate) fn share_command(&self) -> Bytes {
        self.buffer.slice(self.start..)
    }

    /// A clone that suffices to describe the request. That of a put has no value and no reference
    /// to the buffer, so that the put can still become a log entry without a copy.
    #[cfg(feature = "server")]
    pub(crate) fn outline(&self) -> Proposal {
        let command = self.has_headroom().then(|| Command::decode(self.command()).ok()).flatten();
        let Some(Command { operation: store::Operation::Set { key, condition, .. }, .. }) = command
        else {
            return self.clone();
        };
        let operation = store::Operation::Set { key, value: &[], condition };
        let buffer = Command { session: None, operation }.to_bytes();
        Proposal { buffer, start: 0, checked_values: None, reads: None, compressed: None, ..*self }
    }

    /// Compresses the command now, which saves the event loop that work. Its first bytes are left
    /// out, because a session may replace them.
    pub fn compress(&mut self, compressor: &mut Compressor) {
        let body = self.command().get(PLAIN_HEAD_BYTES..).unwrap_or_default();
        self.compressed = compressor.compress(body).map(Arc::new);
    }

    /// The compressed form of a result of [`assemble`](Self::assemble), if that takes only a copy.
    #[inline]
    pub(super) fn precompressed(&self, assembled: &[u8]) -> Option<Bytes> {
        self.compressed.as_ref()?.entry_for(assembled)
    }

    fn has_headroom(&self) -> bool {
        self.start > 0
    }

    /// The command in its session and in an envelope. The first call writes both into the headroom
    /// if it can, and any other call copies the command.
    #[inline]
    pub(super) fn assemble(&mut self, envelope: Option<&Envelope>) -> Bytes {
        if envelope.is_none() && self.session.is_none() {
            return self.share_command();
        }
        self.assemble_in_place(envelope)
            .unwrap_or_else(|| command::assemble(envelope, self.session, self.command()))
    }

    fn assemble_in_place(&mut self, envelope: Option<&Envelope>) -> Option<Bytes> {
        if !self.has_headroom() || !self.buffer.is_unique() || has_session(self.command()) {
            return None;
        }
        let head =
            command::assemble(envelope, self.session, self.command().get(..PLAIN_HEAD_BYTES)?);
        let body = self.start + PLAIN_HEAD_BYTES;
        let entry = body.checked_sub(head.len())?;
        let mut buffer = BytesMut::from(std::mem::take(&mut self.buffer));
        buffer.get_mut(entry..body).into_iter().for_each(|place| place.copy_from_slice(&head));
        (self.buffer, self.start) = (buffer.freeze(), body - self.head_bytes());
        Some(self.buffer.slice(entry..))
    }

    /// The size of the version and the session.
    fn head_bytes(&self) -> usize {
        1 + codec::encoded_bytes(&self.session)
    }

    /// Takes a forwarded command out of its session.
    pub(super) fn leave_session(&mut self) {
        if let [version, ..] = *self.command()
            && has_session(self.command())
        {
            let body = self.command().get(self.head_bytes()..).unwrap_or_default();
            (self.buffer, self.start) = ([&[version, 0], body].concat().into(), 0);
        }
        self.session = None;
    }

    /// Copies the command if a long wait would keep a larger buffer in memory.
    pub(super) fn leave_shared_buffer(&mut self) {
        if std::mem::take(&mut self.is_shared) {
            self.buffer = Bytes::copy_from_slice(&self.buffer);
        }
    }

    /// Decodes the command, for the rare decisions that need more than the fields of this type.
    pub(super) fn decode(&self) -> Option<LogCommand<'_>> {
        let command = LogCommand::from_bytes(self.command()).ok()?;
        Some(LogCommand { session: self.session.or(command.session), ..command })
    }

    /// Declares that the response will contain the previous values of these keys. The command is
    /// then applied only if the caller may read them.
    ///
    /// # Errors
    /// The command and these keys together are too large.
    pub fn reading(self, keys: Vec<Keys>) -> Result<Proposal, ServiceError> {
        let proposal = Proposal { reads: Some(keys.into()), ..self };
        let (bytes, bytes_max) =
            (proposal.request_bytes() as u64, CommandLimits::default().command_bytes_max);
        if bytes > u64::from(bytes_max) || proposal.reads().len() > NESTED_ITEMS_MAX {
            return Err(Invalid::TooLarge { part: "request", bytes, bytes_max }.into());
        }
        Ok(proposal)
    }

    pub(super) fn reads(&self) -> &[Keys] {
        self.reads.as_deref().unwrap_or_default()
    }

    /// The memory that it takes.
    pub(super) fn bytes(&self) -> usize {
        self.request_bytes() + self.compressed.as_deref().map_or(0, CompressedSuffix::bytes)
    }

    fn request_bytes(&self) -> usize {
        self.command().len() + keys_bytes(self.reads())
    }

    /// An upper bound of the values that it copies without containing them. Their current size is
    /// no bound, because writes in flight can change it.
    pub(super) fn copied_bytes_max(&self, store: &Store) -> u64 {
        u64::from(self.kept_values) * store.value_bytes_max()
    }

    /// An upper bound of the memory that it adds to the current keys.
    pub(super) fn growth_max(&self) -> u64 {
        growth_max(self.command().len() + self.uploaded_bytes as usize, self.set_count.into())
    }

    /// Checks the limits of the releases that a cluster at `level` may still run. The error has the
    /// level that lifts the limit.
    pub(super) fn check_old_limits(
        &self,
        level: FeatureLevel,
    ) -> Result<(), (Invalid, FeatureLevel)> {
        let none = CommandLimits {
            key_bytes_max: u32::MAX,
            value_bytes_max: u32::MAX,
            command_bytes_max: u32::MAX,
        };
        let old_limits = [
            (FeatureLevel::LARGE, CommandLimits { key_bytes_max: SHORT_KEY_BYTES_MAX, ..none }),
            (FeatureLevel::ETCD, CommandLimits { value_bytes_max: OLD_VALUE_BYTES_MAX, ..none }),
        ];
        for (lifted_at, limits) in old_limits {
            let lowest = limits.key_bytes_max.min(limits.value_bytes_max);
            if level < lifted_at
                && self.command().len() > lowest as usize
                && let Err(it @ Invalid::TooLarge { .. }) =
                    command::validate(self.command(), &limits)
            {
                return Err((it, lifted_at));
            }
        }
        Ok(())
    }
}

/// An upper bound of the size of these keys when they are encoded.
pub(super) fn keys_bytes(keys: &[Keys]) -> usize {
    const OVERHEAD_BYTES: usize = 8;
    keys.iter().map(|keys| keys.bytes() + OVERHEAD_BYTES).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::auth::Caller;
    use crate::store::compression::Compression;
    use crate::store::{Condition, SessionId};

    fn put(session: Option<SessionTag>) -> Proposal {
        let set = store::Operation::Set { key: b"k", value: &[7; 500], condition: Condition::None };
        Proposal { session, ..Proposal::of_operation(set, &CommandLimits::default()).unwrap() }
    }

    fn tag(sequence: u64) -> Option<SessionTag> {
        let session = SessionId { start: 1 << 40, nonce: u64::MAX };
        Some(SessionTag { session, sequence, lowest_unanswered: sequence })
    }

    #[test]
    fn a_put_becomes_a_log_entry_without_a_copy() {
        let envelope = Envelope { is_forwarded: true, ..Envelope::default() };
        let mut proposal = put(tag(1 << 40));
        let (end, _outline) = (proposal.command().as_ptr_range().end, proposal.outline());
        assert_eq!(proposal.assemble(Some(&envelope)).as_ptr_range().end, end);
    }

    #[test]
    fn a_command_is_compressed_once_on_its_way_through_a_follower_and_the_leader() {
        let envelope = Envelope { is_forwarded: true, ..Envelope::default() };
        let mut proposal = put(None);
        proposal.compress(&mut Compressor::new(Compression::Always));
        assert!(proposal.bytes() > put(None).bytes());
        for session in [tag(1), tag(1 << 40)] {
            proposal.leave_session();
            proposal.session = session;
            let command = proposal.assemble(None);
            let sent = proposal.precompressed(&command).unwrap();
            let mut received = Proposal::forwarded(sent, &CommandLimits::default()).unwrap();
            assert_eq!(received.command(), command);
            let assembled = received.assemble(Some(&envelope));
            let entry = received.precompressed(&assembled).unwrap();
            assert_eq!(expand(&entry).unwrap(), &assembled[..]);
            assert!(entry.len() < command.len() / 2);
            assert!(Proposal::new(entry.clone(), &CommandLimits::default()).is_err());
            assert!(Proposal::forwarded(entry, &CommandLimits::default()).is_err());
        }
    }

    #[test]
    fn every_attempt_has_the_same_entry_however_it_is_assembled() {
        let plain = put(None).share_command();
        let short = Envelope { caller: Caller::Server, ..Envelope::default() };
        let long = Envelope { reads: vec![Keys::Key(vec![1; 100].into())], ..short.clone() };
        let envelopes = [None, Some(&short), Some(&long)];
        for (first, second) in envelopes.iter().flat_map(|a| envelopes.map(|b| (*a, b))) {
            for session in [None, tag(1)] {
                let mut proposal = put(session);
                assert_eq!(proposal.assemble(first), command::assemble(first, session, &plain));
                assert_eq!(proposal.assemble(second), command::assemble(second, session, &plain));
                proposal.leave_session();
                proposal.session = tag(300);
                assert_eq!(proposal.assemble(first), command::assemble(first, tag(300), &plain));
            }
        }
    }
}
