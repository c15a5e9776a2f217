//! The properties of the REST API's parsers, for a property test and for the fuzz target.

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use http::header::{ACCEPT, IF_MATCH, IF_NONE_MATCH};
use http::{HeaderMap, HeaderValue, Method};
use kvstore::Revision;
use kvstore::config::parse_ttl;
use kvstore::store::command::KEY_BYTES_MAX;
use kvstore::store::txn::{Comparison, Operand, Relation, TXN_LIST_MAX};
use kvstore::wire::auth::Secret;
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};

use super::cursor::{Cursor, EventId, Position};
use super::envelope::parse_line;
use super::headers::{Credentials, prefers_json};
use super::preconditions::{Preconditions, Verdict};
use super::routes::{self, ROUTES};
use super::url::{Query, decode_key};

/// Gives `data` to every parser, both as it is and encoded. Panics if one has a bug.
pub(crate) fn check_parsers(data: &[u8]) {
    check_url(data);
    check_headers(data);
    if let Ok(id) = EventId::parse(data) {
        assert_eq!(EventId::parse(id.to_string().as_bytes()).ok(), Some(id));
    }
    let encoded = base64::prelude::BASE64_URL_SAFE_NO_PAD.encode(data);
    for cursor in [data, encoded.as_bytes()].into_iter().flat_map(Cursor::decode) {
        if let Position::AtKey { key, delimiter } = &cursor.position {
            assert!(delimiter.fold(key).is_none_or(|prefix| key.starts_with(prefix)));
        }
        if let Position::InSearch { key, search, .. } = &cursor.position {
            assert!(!search.matches(key) || !key.is_empty());
        }
        let text = cursor.encode();
        assert_eq!(Cursor::decode(text.as_bytes()).ok(), Some(cursor));
        let mut truncated = (0..text.len().min(64)).filter_map(|end| text.as_bytes().get(..end));
        assert!(truncated.all(|text| Cursor::decode(text).is_err()));
    }
}

fn check_url(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    drop((routes::find(&Method::GET, &text), decode_key(&text), parse_ttl(&text)));
    drop(parse_line(data));
    for query in ROUTES.iter().flat_map(|route| Query::parse(&text, route.parameters)) {
        drop((query.keys(), query.revision(), query.consistency(), query.fences()));
    }
    let encoded = percent_encode(data, NON_ALPHANUMERIC).to_string();
    let is_key = (1..=KEY_BYTES_MAX as usize).contains(&data.len());
    assert_eq!(decode_key(&encoded).ok().as_deref(), is_key.then_some(data));
    let query = Query::parse(&format!("key={encoded}"), &["key"]).ok();
    assert_eq!(query.as_ref().and_then(|query| query.get("key")).map(Bytes::as_ref), Some(data));
}

fn check_headers(data: &[u8]) {
    drop(Credentials::parse(data));
    let password = String::from_utf8_lossy(data);
    let basic = format!("basic {}", BASE64_STANDARD.encode(format!("ana:{password}")));
    let expected = Credentials::Basic(Some(("ana".to_owned(), Secret(password.into_owned()))));
    assert!(Credentials::parse(basic.as_bytes()) == expected);

    let values =
        data.split(|byte| *byte == b'\n').filter_map(|it| HeaderValue::from_bytes(it).ok());
    let names = [IF_MATCH, IF_NONE_MATCH, ACCEPT];
    for first in 0..names.len() {
        let names = names.iter().cloned().cycle().skip(first);
        let headers: HeaderMap = names.zip(values.clone().take(8)).collect();
        prefers_json(&headers);
        let Ok(preconditions) = Preconditions::parse(&headers) else { continue };
        for revision in 0..10 {
            let found = (revision > 0).then_some(Revision(revision));
            let proceeds = preconditions.evaluate(found) == Verdict::Proceed;
            let holds = |expected| {
                let comparisons = preconditions.comparisons(&Bytes::new(), expected);
                assert!(comparisons.len() <= TXN_LIST_MAX);
                comparisons.iter().all(|it| holds(it, Revision(revision)))
            };
            assert!(proceeds || !holds(None), "a first attempt ignores a precondition");
            assert_eq!(holds(found), proceeds, "a retry must agree with the preconditions");
        }
    }
}

fn holds(comparison: &Comparison, found: Revision) -> bool {
    let Operand::ModRevision(operand) = comparison.operand else { return false };
    match comparison.relation {
        Relation::Equal => found == operand,
        Relation::NotEqual => found != operand,
        Relation::Less => found < operand,
        Relation::Greater => found > operand,
    }
}

#[cfg(test)]
mod tests {
    use kvstore::store::{HistoryPosition, Keys};
    use proptest::prelude::*;
    use proptest::sample::{Index, select};
    use proptest::test_runner::RngSeed;

    use super::*;
    use crate::KeySearch;
    use crate::rest::delimiter::Delimiter;

    const PIECES: [&str; 32] = [
        "\"3\"",
        "\"7\"",
        "W/\"3\"",
        "5",
        "0",
        "*",
        ",",
        ", ",
        "\n",
        "\"",
        "W/",
        ".",
        "..",
        "/",
        "%",
        "%00",
        "%2e",
        "%g",
        "+",
        "&",
        "=",
        "ü",
        "18446744073709551615",
        "/v1/kv/",
        "rev=",
        "fence=",
        "prefix=",
        ":",
        "s",
        "Basic ",
        "application/json",
        ";q=",
    ];

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 3000,
            rng_seed: RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn text_is_rejected_or_means_what_it_says(
            pieces in prop::collection::vec(select(PIECES.to_vec()), 0..7),
            bytes in prop::collection::vec(any::<u8>(), 0..40),
        ) {
            check_parsers(pieces.concat().as_bytes());
            check_parsers(&bytes);
        }

        #[test]
        fn a_corrupted_cursor_is_rejected_or_decodes(
            at: Index, byte: u8, number: u64, kind in 0..4,
        ) {
            let (revision, keys) = (Revision(number), Keys::Prefix("app/".into()));
            let position = match kind {
                0 => Position::AfterKey("app/port".into()),
                1 => {
                    let query = Query::parse("delimiter=/", &["delimiter"]).unwrap();
                    let delimiter = Delimiter::parse(&query).unwrap().unwrap();
                    Position::AtKey { key: "app/port".into(), delimiter }
                }
                2 => {
                    let search = KeySearch::new(b"app/", b"or").unwrap();
                    Position::InSearch { key: "app/port".into(), search, delimiter: None }
                }
                _ => Position::Change { from: HistoryPosition::start_of(revision), skip: 2 },
            };
            let cursor = Cursor { cluster: number, revision, rev: revision, keys, position };
            prop_assert_eq!(&Cursor::decode(cursor.encode().as_bytes()).unwrap(), &cursor);
            let mut bytes = postcard::to_vec(&cursor).unwrap();
            *at.get_mut(&mut bytes) = byte;
            check_parsers(&bytes);
        }
    }
}
