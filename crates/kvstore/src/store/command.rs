//! Commands: what clients want changed, as it stands in the log. Everything about a command is
//! checked before it is proposed, so that applying it cannot fail.
//!
//! ```text
//! u8 version (1) | Option<SessionTag> | Operation          the last two in postcard
//! ```
//! The operation comes last, so that its bytes can be digested where they lie: a retry carries
//! the same operation behind another tag. Version 2 has an [`Action`] in its place, and
//! version 3 an `Extension`. Version 4 is an `Envelope` around one of them, with its caller.
//! Version 5 is a compressed log entry, which must be expanded before it is decoded.

use super::action::Action;
use super::auth::{ENVELOPE_VERSION, Envelope};
use super::compression::{COMPRESSED_VERSION, expand};
use super::extension::Extension;
use super::level::FeatureLevel;
use super::mutation::{Class, Mutation};
use super::txn::TXN_LIST_MAX;
use crate::store::codec::{self, DecodeError};
use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use std::fmt::{self, Write as _};

/// The version of commands with an [`Operation`]. Every attempt at a write must have the same
/// bytes, so what this version can say is never said in another.
pub const COMMAND_VERSION: u8 = 1;
/// The version of commands with an [`Action`].
pub const ACTION_VERSION: u8 = 2;
/// The version of commands with an [`Extension`].
pub(super) const EXTENSION_VERSION: u8 = 3;
/// A command in words is cut to about this many bytes.
const DESCRIPTION_BYTES_MAX: usize = 200;

/// One command, borrowed from the bytes that it was decoded from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Command<'a> {
    /// Which request of which session it is; without one, a retry would be a second command.
    pub session: Option<SessionTag>,
    /// What is to be done.
    pub operation: Operation<'a>,
}

/// The name of a session. It needs no registration: a client makes it up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SessionId {
    /// An index that was committed before the session sent anything, as a server told it.
    pub start: u64,
    /// A random number, so that no two sessions are the same.
    pub nonce: u64,
}

/// Which request of which session a command is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionTag {
    /// The session.
    pub session: SessionId,
    /// The request's number in its session. A retry has the same.
    pub sequence: u64,
    /// The client has the answers to all sequences below this one, and will not ask again.
    pub lowest_unanswered: u64,
}

/// What is to be done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation<'a> {
    /// Gives a key a value.
    Set {
        /// The key.
        #[serde(borrow, with = "codec::raw")]
        key: &'a [u8],
        /// The value.
        #[serde(borrow, with = "codec::raw")]
        value: &'a [u8],
        /// What must hold of the key.
        #[serde(borrow)]
        condition: Condition<'a>,
    },
    /// Removes a key, if it is there.
    Delete {
        /// The key.
        #[serde(borrow, with = "codec::raw")]
        key: &'a [u8],
        /// What must hold of the key.
        #[serde(borrow)]
        condition: Condition<'a>,
    },
    /// Removes all keys that begin with a prefix; all keys there are, if it is empty.
    DeletePrefix {
        /// The prefix.
        #[serde(borrow, with = "codec::raw")]
        prefix: &'a [u8],
    },
}

/// What must hold of a key for an operation on it to be carried out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition<'a> {
    /// Nothing.
    None,
    /// There is no such key.
    Absent,
    /// The key exists, and was last written at this revision.
    ModRevision(u64),
    /// The key exists and has this value.
    Value(#[serde(borrow, with = "codec::raw")] &'a [u8]),
}

/// Bytes that are not a command. In the log of a server this means that the log was written by a
/// newer version, or is damaged; the server must stop.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Undecodable {
    /// There is not even a version.
    #[error("the command is empty")]
    Empty,
    /// Another encoding than this build knows.
    #[error(
        "unsupported command version {version}; this build supports versions up to \
         {COMPRESSED_VERSION}"
    )]
    Version {
        /// The version of the command.
        version: u8,
    },
    /// The version is right, the rest is not.
    #[error(transparent)]
    Body(#[from] DecodeError),
}

/// The longest key that any server lets in; its configuration may only be stricter.
pub const KEY_BYTES_MAX: u32 = 1536 * 1024;

/// The longest key below [`FeatureLevel::LARGE`], and the longest key of a permission.
#[doc(hidden)]
pub const SHORT_KEY_BYTES_MAX: u32 = 4 * 1024;

/// How large the parts of a command may be. A server enforces these at its door, so servers may
/// differ in them without ever disagreeing about the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommandLimits {
    /// The longest key.
    pub key_bytes_max: u32,
    /// The longest value.
    pub value_bytes_max: u32,
    /// The longest command, with everything in it.
    pub command_bytes_max: u32,
}

impl Default for CommandLimits {
    fn default() -> CommandLimits {
        CommandLimits {
            key_bytes_max: KEY_BYTES_MAX,
            value_bytes_max: 1536 * 1024,
            command_bytes_max: 2 * 1024 * 1024,
        }
    }
}

/// Why a command must not be proposed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Invalid {
    /// It is none.
    #[error(transparent)]
    Undecodable(#[from] Undecodable),
    /// A key without a byte.
    #[error("the key is empty; a key must have at least one byte")]
    KeyEmpty,
    /// A part of it is too long.
    #[error("the {part} is too large: {bytes} bytes, limit {bytes_max}")]
    TooLarge {
        /// Which part.
        part: &'static str,
        /// How long it is.
        bytes: u64,
        /// How long it may be.
        bytes_max: u32,
    },
    /// The client says that it has the answer to the very request that it makes.
    #[error(
        "sequence {sequence} is below the session's lowest in-flight sequence, {lowest_unanswered}"
    )]
    AckAboveSequence {
        /// The sequence of the command.
        sequence: u64,
        /// The mark in the same command.
        lowest_unanswered: u64,
    },
    /// A list of a transaction has too many entries.
    #[error("`{list}` has {entries} entries, limit {TXN_LIST_MAX}; split the transaction")]
    ListTooLong {
        /// Which list.
        list: &'static str,
        /// How many it has.
        entries: u64,
    },
    /// One branch of a transaction sets a key twice, or sets and deletes it.
    #[error(
        "the key `{key}` is written twice: a branch may set a key once, and not also delete it"
    )]
    WrittenTwice {
        /// The key.
        key: String,
    },
    /// A range ends before it begins.
    #[error("the range from `{from}` to `{to}` is reversed; put the lower key first")]
    RangeReversed {
        /// Its beginning.
        from: String,
        /// Its end.
        to: String,
    },
    /// A client has sent what only a leader proposes.
    #[error("only the leader can propose this command")]
    NotForClients,
}

/// A command of any version, as it is encoded. The store applies it as a
/// [`LogCommand`](super::LogCommand).
#[derive(Clone, Debug)]
#[doc(hidden)]
pub struct EncodedCommand<'a> {
    /// Who has requested the command, unless that was an anonymous client.
    pub envelope: Option<Box<Envelope>>,
    /// The session and sequence number of the request.
    pub session: Option<SessionTag>,
    /// What the command does.
    pub body: EncodedBody<'a>,
    pub(super) body_bytes: &'a [u8],
}

/// What a command of any version does.
#[derive(Clone, Debug)]
#[doc(hidden)]
pub enum EncodedBody<'a> {
    /// Version 1.
    Operation(Operation<'a>),
    /// Version 2.
    Action(Box<Action>),
    /// Version 3.
    Extension(Box<Extension>),
}

impl<'a> EncodedBody<'a> {
    #[inline]
    pub(super) fn version(&self) -> u8 {
        match self {
            EncodedBody::Operation(_) => COMMAND_VERSION,
            EncodedBody::Action(_) => ACTION_VERSION,
            EncodedBody::Extension(_) => EXTENSION_VERSION,
        }
    }

    /// The lowest feature level at which the store executes the command.
    #[inline]
    pub(crate) fn level(&self) -> FeatureLevel {
        match self {
            EncodedBody::Operation(_) => FeatureLevel::BASE,
            EncodedBody::Action(action) => action.level(),
            EncodedBody::Extension(extension) => extension.level(),
        }
    }

    /// Checks the parts of a client's command against `limits`, and lowers it.
    #[inline]
    pub(crate) fn validate(self, limits: &CommandLimits) -> Result<Mutation<'a>, Invalid> {
        match &self {
            EncodedBody::Operation(operation) => operation.validate(limits)?,
            EncodedBody::Action(action) if let Action::Txn(txn) = &**action => {
                txn.validate(limits)?;
            }
            EncodedBody::Action(_) => {}
            EncodedBody::Extension(extension) => extension.validate(limits)?,
        }
        let mutation = Mutation::from(self);
        match mutation.class() {
            Class::Maintenance => Err(Invalid::NotForClients),
            Class::Data | Class::Control => Ok(mutation),
        }
    }
}

/// A command of version 1 or 2.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Decoded<'a> {
    /// Which request of which session it is.
    pub session: Option<SessionTag>,
    /// What is to be done.
    pub body: Body<'a>,
}

/// What a command of version 1 or 2 does.
#[derive(Clone, Debug)]
pub enum Body<'a> {
    /// Version 1.
    Operation(Operation<'a>),
    /// Version 2.
    Action(Box<Action>),
}

impl<'a> Command<'a> {
    /// Appends the command to `out`.
    pub fn encode(&self, out: &mut BytesMut) {
        out.put_u8(COMMAND_VERSION);
        codec::append(out, &self.session);
        codec::append(out, &self.operation);
    }

    /// The command as bytes of its own.
    pub fn to_bytes(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(self.operation.payload_bytes() + 64);
        self.encode(&mut out);
        out.freeze()
    }

    /// Reads a command of version 1; its byte strings lie in `input`.
    pub fn decode(input: &'a [u8]) -> Result<Command<'a>, Undecodable> {
        let Decoded { session, body, .. } = Decoded::from_bytes(input)?;
        match body {
            Body::Operation(operation) => Ok(Command { session, operation }),
            Body::Action(_) => Err(DecodeError::malformed("a command", "it has version 2").into()),
        }
    }
}

impl<'a> Decoded<'a> {
    /// Reads a command of version 1 or 2.
    pub fn from_bytes(input: &'a [u8]) -> Result<Decoded<'a>, Undecodable> {
        let EncodedCommand { session, body, .. } = EncodedCommand::from_bytes(input)?;
        let body = match body {
            EncodedBody::Operation(operation) => Body::Operation(operation),
            EncodedBody::Action(action) => Body::Action(action),
            EncodedBody::Extension(_) => {
                return Err(DecodeError::malformed("a command", "it has version 3").into());
            }
        };
        Ok(Decoded { session, body })
    }
}

impl<'a> EncodedCommand<'a> {
    /// Reads a command that this program can apply.
    #[inline]
    pub fn from_bytes(input: &'a [u8]) -> Result<EncodedCommand<'a>, Undecodable> {
        let (envelope, input) = match input.split_first() {
            Some((&ENVELOPE_VERSION, rest)) => decode_envelope(rest)?,
            _ => (None, input),
        };
        let (&version, rest) = input.split_first().ok_or(Undecodable::Empty)?;
        if !(COMMAND_VERSION..=EXTENSION_VERSION).contains(&version) {
            return Err(match version {
                COMPRESSED_VERSION => {
                    DecodeError::malformed("a command", "it is compressed").into()
                }
                _ => Undecodable::Version { version },
            });
        }
        let (session, body_bytes) = codec::take("a command", rest)?;
        let body = match version {
            COMMAND_VERSION => EncodedBody::Operation(codec::exact("a command", body_bytes)?),
            ACTION_VERSION => EncodedBody::Action(decode_action(body_bytes)?),
            _ => EncodedBody::Extension(decode_extension(body_bytes)?),
        };
        Ok(EncodedCommand { envelope, session, body, body_bytes })
    }

    /// Whether the command is in a session of a member.
    #[must_use]
    pub fn is_forwarded(&self) -> bool {
        self.envelope.as_ref().is_some_and(|envelope| envelope.is_forwarded)
    }
}

#[inline(never)]
fn decode_envelope(input: &[u8]) -> Result<(Option<Box<Envelope>>, &[u8]), DecodeError> {
    codec::take("a command", input).map(|(envelope, command)| (Some(Box::new(envelope)), command))
}

#[inline(never)]
fn decode_extension(input: &[u8]) -> Result<Box<Extension>, DecodeError> {
    let extension = codec::exact("a command", input)?;
    if let Extension::Txn(txn) = &extension {
        txn.check_log_entry()?;
    }
    Ok(Box::new(extension))
}

#[cold]
fn decode_action(input: &[u8]) -> Result<Box<Action>, DecodeError> {
    let action = codec::exact("a command", input)?;
    let checked = match &action {
        Action::RaiseLevel(level) if *level > FeatureLevel::SUPPORTED => {
            Err(format!("this build does not support feature level {level}"))
        }
        Action::Txn(txn) => txn.check_written_once().map_err(|error| error.to_string()),
        _ => Ok(()),
    };
    checked.map(|()| Box::new(action)).map_err(|why| DecodeError::malformed("a command", why))
}

/// Whether these bytes claim to be a command of version 3.
#[cfg(feature = "service")]
pub(crate) fn is_extension(command: &[u8]) -> bool {
    command.first() == Some(&EXTENSION_VERSION)
}

/// Whether a valid command belongs to a session. The byte after the version is the tag of an
/// `Option`.
#[cfg(feature = "service")]
pub(crate) fn has_session(command: &[u8]) -> bool {
    command.get(1) != Some(&0)
}

/// Puts a valid command into an envelope, and into a session unless it has one, with one copy.
pub(crate) fn assemble(
    envelope: Option<&Envelope>,
    session: Option<SessionTag>,
    command: &[u8],
) -> Bytes {
    let mut out = BytesMut::with_capacity(command.len() + size_of::<(Envelope, SessionTag)>());
    if let Some(envelope) = envelope {
        codec::append(&mut out, &(ENVELOPE_VERSION, envelope));
    }
    match (session, command) {
        (Some(_), [version, 0, body @ ..]) => {
            codec::append(&mut out, &(version, session));
            out.put_slice(body);
        }
        _ => out.put_slice(command),
    }
    out.freeze()
}

/// The feature level that a client's command needs.
pub fn level_of(input: &[u8]) -> FeatureLevel {
    match input.first() {
        Some(&(ACTION_VERSION | EXTENSION_VERSION)) => {
            EncodedCommand::from_bytes(input).map_or(FeatureLevel::HISTORY, |it| it.body.level())
        }
        _ => FeatureLevel::BASE,
    }
}

pub(crate) fn check_size(part: &'static str, bytes: &[u8], bytes_max: u32) -> Result<(), Invalid> {
    match bytes.len() as u64 {
        bytes if bytes > u64::from(bytes_max) => Err(Invalid::TooLarge { part, bytes, bytes_max }),
        _ => Ok(()),
    }
}

/// Checks a client's command whole, before it is proposed. What passes can be applied.
pub fn validate(input: &[u8], limits: &CommandLimits) -> Result<(), Invalid> {
    decode_valid(input, limits).map(drop)
}

/// Like [`validate`], and returns the level that the command needs and what it does.
#[inline]
pub(crate) fn decode_valid<'a>(
    input: &'a [u8],
    limits: &CommandLimits,
) -> Result<(FeatureLevel, Mutation<'a>), Invalid> {
    let EncodedCommand { envelope, session, body, .. } = EncodedCommand::from_bytes(input)?;
    if envelope.is_some() {
        return Err(Invalid::NotForClients);
    }
    let valid = (body.level(), body.validate(limits)?);
    check_size("request", input, limits.command_bytes_max)?;
    match session {
        Some(SessionTag { sequence, lowest_unanswered, .. }) if sequence < lowest_unanswered => {
            Err(Invalid::AckAboveSequence { sequence, lowest_unanswered })
        }
        _ => Ok(valid),
    }
}

impl Operation<'_> {
    #[inline]
    fn validate(&self, limits: &CommandLimits) -> Result<(), Invalid> {
        let (key, value, condition) = match *self {
            Operation::Set { key, value, condition } => (key, value, condition),
            Operation::Delete { key, condition } => (key, [].as_slice(), condition),
            Operation::DeletePrefix { prefix } => {
                return check_size("prefix", prefix, limits.key_bytes_max);
            }
        };
        if key.is_empty() {
            return Err(Invalid::KeyEmpty);
        }
        check_size("key", key, limits.key_bytes_max)?;
        check_size("value", value, limits.value_bytes_max)?;
        let Condition::Value(compared) = condition else { return Ok(()) };
        check_size("comparison value", compared, limits.value_bytes_max)
    }

    /// The bytes of keys and values in it.
    pub(crate) fn payload_bytes(&self) -> usize {
        let of_condition = |condition: &Condition<'_>| match condition {
            Condition::Value(value) => value.len(),
            Condition::None | Condition::Absent | Condition::ModRevision(_) => 0,
        };
        match self {
            Operation::Set { key, value, condition } => {
                key.len() + value.len() + of_condition(condition)
            }
            Operation::Delete { key, condition } => key.len() + of_condition(condition),
            Operation::DeletePrefix { prefix } => prefix.len(),
        }
    }
}

/// A command in the words of the shell, as a log shows it: `set ana 4`.
pub fn describe(input: &[u8]) -> String {
    let text = expand(input).and_then(|command| {
        Ok(match EncodedCommand::from_bytes(&command)?.body {
            EncodedBody::Operation(operation) => operation.to_string(),
            EncodedBody::Action(action) => action.to_string(),
            EncodedBody::Extension(extension) => extension.to_string(),
        })
    });
    text.unwrap_or_else(|error| format!("undecodable: {error}"))
}

impl fmt::Display for Operation<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Operation::Set { key, value, condition } => {
                write!(formatter, "set {} {}{condition}", Words(key), Words(value))
            }
            Operation::Delete { key, condition } => {
                write!(formatter, "del {}{condition}", Words(key))
            }
            Operation::DeletePrefix { prefix } => {
                write!(formatter, "del --prefix {}", Words(prefix))
            }
        }
    }
}

impl fmt::Display for Condition<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Condition::None => Ok(()),
            Condition::Absent => formatter.write_str(" --if-absent"),
            Condition::ModRevision(revision) => write!(formatter, " --if-rev {revision}"),
            Condition::Value(value) => write!(formatter, " --if-value {}", Words(value)),
        }
    }
}

/// Bytes as a human reads them on one line: text as it is, anything else escaped, long ones cut.
pub(crate) struct Words<'a>(pub(crate) &'a [u8]);

impl fmt::Display for Words<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = self.0.get(..DESCRIPTION_BYTES_MAX).unwrap_or(self.0);
        for chunk in shown.utf8_chunks() {
            for character in chunk.valid().chars() {
                // A backslash too, or `\n` could be a new line or two characters.
                match crate::escape::is_unprintable(character) || character == '\\' {
                    true => write!(formatter, "{}", character.escape_default())?,
                    false => formatter.write_char(character)?,
                }
            }
            write!(formatter, "{}", chunk.invalid().escape_ascii())?;
        }
        match self.0.len() - shown.len() {
            0 => Ok(()),
            left => write!(formatter, "... ({left} more bytes)"),
        }
    }
}
