//! Reads several slices as if they were one.

/// The bytes that are not taken yet. A copy continues on its own.
#[derive(Clone, Copy, Debug)]
pub(super) struct Parts<'a> {
    current: &'a [u8],
    later: &'a [&'a [u8]],
    bytes: u64,
    taken: u64,
}

impl<'a> Parts<'a> {
    pub(super) fn new(parts: &'a [&'a [u8]]) -> Parts<'a> {
        let bytes = parts.iter().map(|part| part.len() as u64).sum();
        Parts { current: &[], later: parts, bytes, taken: 0 }
    }

    /// The size of all parts, including what is taken.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.taken == self.bytes
    }

    pub(super) fn share_taken(&self) -> f64 {
        self.taken as f64 / self.bytes.max(1) as f64
    }

    /// Takes up to `bytes_max` from one part.
    fn take(&mut self, bytes_max: usize) -> Option<&'a [u8]> {
        while self.current.is_empty() {
            (self.current, self.later) = self.later.split_first().map(|(it, rest)| (*it, rest))?;
        }
        let taken = self.current.split_off(..bytes_max.min(self.current.len()))?;
        self.taken += taken.len() as u64;
        Some(taken)
    }

    /// Replaces the content of `piece` with up to `bytes_max`. Returns false if nothing was left.
    pub(super) fn take_into(&mut self, piece: &mut Vec<u8>, bytes_max: usize) -> bool {
        piece.clear();
        while piece.len() < bytes_max
            && let Some(taken) = self.take(bytes_max - piece.len())
        {
            piece.extend_from_slice(taken);
        }
        !piece.is_empty()
    }

    /// Takes as much as `expected` has, and returns whether it is equal.
    pub(super) fn take_equal(&mut self, mut expected: &[u8]) -> bool {
        while !expected.is_empty() {
            match self.take(expected.len()).and_then(|taken| expected.strip_prefix(taken)) {
                Some(rest) => expected = rest,
                None => return false,
            }
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::Parts;

    #[test]
    fn pieces_and_comparisons_cross_the_borders_of_parts() {
        let parts = Parts::new(&[b"ab", b"", b"cdefg", b"h"]);
        let (mut unread, mut piece, mut pieces) = (parts, Vec::new(), Vec::new());
        while unread.take_into(&mut piece, 3) {
            pieces.push(String::from_utf8(piece.clone()).unwrap());
        }
        assert_eq!(pieces, ["abc", "def", "gh"]);
        let equals = |text: &[u8]| {
            let mut unread = parts;
            text.chunks(3).all(|piece| unread.take_equal(piece)) && unread.is_empty()
        };
        assert!(equals(b"abcdefgh"));
        assert!(!equals(b"abcdefg") && !equals(b"abcdefghi") && !equals(b"abcdxfgh"));
    }
}
