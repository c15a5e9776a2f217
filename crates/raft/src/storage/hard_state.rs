//! The encoding of the hard state (term and vote), which the WAL stores as its metadata.

use super::log_store::LogError;
use crate::node::{HardState, Incarnation, Member, NodeId, Term};

/// The format version. The fields are little endian: version u8, term u64, incarnation of the
/// voted-for member u64, length of its ID u8 (0 if there is no vote), and the ID.
const HARD_STATE_VERSION: u8 = 1;

pub(super) fn encode_hard_state(state: HardState) -> Result<wal::Metadata, LogError> {
    let name = state.vote.as_ref().map_or("", |vote| vote.id.as_str());
    let incarnation = state.vote.map_or(0, |vote| vote.incarnation.0);
    let mut bytes = vec![HARD_STATE_VERSION];
    bytes.extend_from_slice(&state.term.0.to_le_bytes());
    bytes.extend_from_slice(&incarnation.to_le_bytes());
    bytes.push(u8::try_from(name.len()).unwrap_or(0));
    bytes.extend_from_slice(name.as_bytes());
    wal::Metadata::new(&bytes).map_err(|error| LogError::InvalidContent(error.to_string()))
}

/// Decodes the term and vote from the metadata of a log.
///
/// # Errors
/// The bytes are not a valid hard state of this version.
pub fn decode_hard_state(bytes: &[u8]) -> Result<HardState, LogError> {
    let decoded = || -> Option<HardState> {
        let (&version, rest) = bytes.split_first()?;
        let (term, rest) = rest.split_first_chunk::<8>()?;
        let (incarnation, rest) = rest.split_first_chunk::<8>()?;
        let (&length, name) = rest.split_first()?;
        if version != HARD_STATE_VERSION || name.len() != usize::from(length) {
            return None;
        }
        let vote = match std::str::from_utf8(name).ok()? {
            "" => None,
            name => Some(Member {
                id: NodeId::new(name).ok()?,
                incarnation: Incarnation(u64::from_le_bytes(*incarnation)),
            }),
        };
        Some(HardState { term: Term(u64::from_le_bytes(*term)), vote })
    };
    decoded().ok_or_else(|| {
        LogError::InvalidContent(format!("invalid term and vote record: {bytes:02x?}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hard_state_survives_in_these_very_bytes() {
        let vote = Member { id: NodeId::new("s2").unwrap(), incarnation: Incarnation(258) };
        let state = HardState { term: Term(6), vote: Some(vote) };
        let metadata = encode_hard_state(state).unwrap();
        assert_eq!(metadata.as_bytes(), b"\x01\x06\0\0\0\0\0\0\0\x02\x01\0\0\0\0\0\0\x02s2");
        assert_eq!(decode_hard_state(metadata.as_bytes()).unwrap(), state);
        let none = HardState { term: Term(1), vote: None };
        let metadata = encode_hard_state(none).unwrap();
        assert_eq!(decode_hard_state(metadata.as_bytes()).unwrap(), none);
    }

    #[test]
    fn a_cut_or_strange_hard_state_is_refused() {
        for bytes in [b"".as_slice(), b"\x02", b"\x01\x06\0\0\0\0\0\0\0\x02\x01\0\0\0\0\0\0\x03s2"]
        {
            assert!(decode_hard_state(bytes).is_err(), "{bytes:?}");
        }
    }
}
