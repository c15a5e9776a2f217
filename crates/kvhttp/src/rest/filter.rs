//! The parameters that select and fold the keys within the range of a list.
//!
//! A search has the permission check of its list. If it skipped unreadable keys instead, the
//! cursors and the number of pages would reveal those keys.

use super::cursor::{Cursor, Position};
use super::delimiter::Delimiter;
use super::error::Error;
use super::url::Query;
use crate::KeySearch;

const SEARCH_BYTES_MAX: usize = 256;

/// A list first applies the search, and then folds the remaining keys.
pub(super) struct Filter {
    pub(super) search: Option<KeySearch>,
    pub(super) delimiter: Option<Delimiter>,
}

impl Filter {
    /// Returns the filter of a list's cursor, or else that of its parameters.
    pub(super) fn of(query: &Query, position: Option<&Position>) -> Result<Filter, Error> {
        let given = Filter { search: parse_search(query)?, delimiter: Delimiter::parse(query)? };
        let (search, delimiter) = match position.cloned() {
            None => return Ok(given),
            Some(Position::AfterKey(_)) => (None, None),
            Some(Position::AtKey { delimiter, .. }) => (None, Some(delimiter)),
            Some(Position::InSearch { search, delimiter, .. }) => (Some(search), delimiter),
            Some(Position::Change { .. }) => return Err(Cursor::invalid()),
        };
        let continued = Filter { search, delimiter };
        for ((name, given), (_, continued)) in given.parameters().zip(continued.parameters()) {
            if query.get(name).is_some() && given != continued {
                return Err(Error::usage(format!(
                    "the cursor is for another {name}; repeat the parameters of the first page, \
                     or send only the cursor"
                )));
            }
        }
        Ok(continued)
    }

    fn parameters(&self) -> impl Iterator<Item = (&'static str, Option<&[u8]>)> {
        let search = self.search.as_ref().map(|search| search.text().as_bytes());
        let delimiter = self.delimiter.as_ref().map(Delimiter::bytes);
        [("search", search), ("delimiter", delimiter)].into_iter()
    }

    /// The position between two neighboring keys, from which a list continues with this filter.
    pub(super) fn position(self, last: &[u8], next: &[u8]) -> Position {
        let key = Position::start_between(last, next);
        match self {
            Filter { search: Some(search), delimiter } => {
                Position::InSearch { key, search, delimiter }
            }
            Filter { delimiter: Some(delimiter), .. } => Position::AtKey { key, delimiter },
            Filter { .. } => Position::after(last, next),
        }
    }
}

fn parse_search(query: &Query) -> Result<Option<KeySearch>, Error> {
    let [prefix, text] = ["prefix", "search"].map(|it| query.get(it).cloned().unwrap_or_default());
    if text.len() > SEARCH_BYTES_MAX {
        return Err(Error::usage(format!(
            "the search text is too long: {} bytes, limit {SEARCH_BYTES_MAX}; search for a part of \
             it",
            text.len()
        )));
    }
    Ok(KeySearch::new(&prefix, &text))
}

/// Whether the parameters of a request can have resulted in this search.
pub(super) fn is_valid_search(search: &KeySearch) -> bool {
    (1..=SEARCH_BYTES_MAX).contains(&search.text().chars().count())
}
