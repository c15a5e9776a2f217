//! The search by a part of a key's name, which the REST API and `kvctl show` share.

use serde::{Deserialize, Serialize};

/// Selects the keys that contain a text after a prefix. ASCII letters match in either case, and all
/// other bytes match exactly. It is part of the format of the REST API's cursors.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeySearch {
    /// The result of [`normalize`] for the text.
    text: String,
    prefix_length: usize,
}

impl KeySearch {
    /// Creates a search among keys that begin with `prefix`. Returns `None` for an empty text,
    /// which would select every key.
    #[must_use]
    pub fn new(prefix: &[u8], text: &[u8]) -> Option<KeySearch> {
        (!text.is_empty()).then(|| KeySearch { text: normalize(text), prefix_length: prefix.len() })
    }

    /// Returns whether the search selects this key. It takes time linear in the key's length.
    #[must_use]
    pub fn matches(&self, key: &[u8]) -> bool {
        key.get(self.prefix_length..).is_some_and(|name| normalize(name).contains(&self.text))
    }

    /// The text in lowercase, with one character for each of its bytes.
    pub(crate) fn text(&self) -> &str {
        &self.text
    }
}

/// Turns each byte into one character, because only strings have a linear-time search in `std`.
fn normalize(bytes: &[u8]) -> String {
    match str::from_utf8(bytes) {
        Ok(text) if text.is_ascii() => text.to_ascii_lowercase(),
        _ => bytes.iter().map(|byte| char::from(byte.to_ascii_lowercase())).collect(),
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    const BYTES: &[u8] = b"aAb\0\xc3\xa3\x83\xe3";

    proptest! {
        #[test]
        fn a_search_agrees_with_a_comparison_at_every_offset_after_the_prefix(
            prefix in vec(select(BYTES), 0..3),
            name in vec(select(BYTES), 0..12),
            text in vec(select(BYTES), 1..3),
        ) {
            let expected = name.windows(text.len()).any(|it| it.eq_ignore_ascii_case(&text));
            let search = KeySearch::new(&prefix, &text).unwrap();
            prop_assert_eq!(search.matches(&[prefix, name].concat()), expected);
        }
    }
}
