//! Fences: how the store refuses the writes of a former holder of a lock.
//!
//! Only the store can know whether a lock is still held when a write is applied. A check by the
//! client would not stop a request that is delayed. A fence is not an ordinary comparison, because
//! a failed comparison runs the `else` branch of a transaction, which may write.

use super::reply::Revision;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// The key of a lock's holder with its token, the revision at which that key was created. A write
/// with a fence happens only while the key exists with that create revision.
///
/// As text it is `KEY:TOKEN`. A byte of the key that is a `%`, a space or no printable ASCII is
/// written `%XX`, so that several fences fit into one variable.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Fence {
    /// The holder's key.
    pub key: Bytes,
    /// Its create revision. Each holder of a lock has a higher one than the holders before.
    pub token: Revision,
}

/// Text that is no [`Fence`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected a fence in the form KEY:TOKEN from a lock, such as jobs/694d7f3a1c20b85e:17")]
#[non_exhaustive]
pub struct ParseFenceError;

impl Fence {
    /// The fence of this key and token.
    pub fn new(key: impl AsRef<[u8]>, token: Revision) -> Fence {
        Fence { key: Bytes::copy_from_slice(key.as_ref()), token }
    }
}

impl fmt::Display for Fence {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for &byte in &self.key {
            match byte.is_ascii_graphic() && byte != b'%' {
                true => write!(formatter, "{}", char::from(byte))?,
                false => write!(formatter, "%{byte:02X}")?,
            }
        }
        write!(formatter, ":{}", self.token)
    }
}

impl FromStr for Fence {
    type Err = ParseFenceError;

    fn from_str(text: &str) -> Result<Fence, ParseFenceError> {
        let (escaped, token) = text.rsplit_once(':').ok_or(ParseFenceError)?;
        let token = token.parse().ok().filter(|token| *token > 0 && !escaped.is_empty());
        let mut parts = escaped.split('%');
        let mut key = Vec::from(parts.next().unwrap_or_default());
        for part in parts {
            let digits = part.split_at_checked(2).filter(|_| !part.starts_with('+'));
            let byte =
                digits.and_then(|(hex, rest)| Some((u8::from_str_radix(hex, 16).ok()?, rest)));
            let (byte, rest) = byte.unwrap_or((b'%', part));
            key.push(byte);
            key.extend(rest.bytes());
        }
        Ok(Fence { key: key.into(), token: Revision(token.ok_or(ParseFenceError)?) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_survives_as_one_word() {
        for key in [(0..=255).collect(), b"a:b %41/7".to_vec()] {
            let fence = Fence::new(key, Revision(17));
            assert_eq!(fence.to_string().split_whitespace().count(), 1);
            assert_eq!(fence.to_string().parse(), Ok(fence));
        }
        assert_eq!("100% ü/7:3".parse(), Ok(Fence::new("100% ü/7", Revision(3))));
    }

    #[test]
    fn a_variable_that_was_not_set_makes_no_fence() {
        for text in ["", ":", "k:", ":3", "k", "k:0", "k:x"] {
            assert_eq!(text.parse::<Fence>(), Err(ParseFenceError), "{text}");
        }
    }
}
