//! `If-Match` and `If-None-Match`, as in section 13 of RFC 9110. The entity tag of a key is its mod
//! revision.

use bytes::Bytes;
use http::header::{ETAG, IF_MATCH, IF_NONE_MATCH};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use kvstore::Revision;
use kvstore::store::Keys;
use kvstore::store::txn::{Comparison, Operand, Relation, TXN_LIST_MAX};

use super::error::{Error, quoted};
use super::url::decimal;

/// The most tags in one header. Each can become a comparison of a transaction.
const TAGS_MAX: usize = TXN_LIST_MAX / 2;

pub(super) fn entity_tag(revision: Revision) -> HeaderValue {
    HeaderValue::try_from(format!("\"{revision}\"")).unwrap_or_else(|_| revision.0.into())
}

/// The error for a key that does not meet the preconditions. `found` is its mod revision.
pub(super) fn failed(key: &[u8], found: Option<Revision>) -> Error {
    let error = |state| {
        let message = format!("condition failed: the key {} {state}", quoted(key));
        Error::new(StatusCode::PRECONDITION_FAILED, "condition_failed", message)
    };
    match found {
        Some(revision) => error(format!("was last changed at revision {revision}"))
            .with_header(ETAG, entity_tag(revision)),
        None => error("does not exist".to_owned()),
    }
}

/// The states of a key that a header matches. None matches a missing key.
#[derive(Debug)]
enum Tags {
    Any,
    /// Tags that no key can have are omitted.
    Revisions(Vec<Revision>),
}

#[derive(Debug)]
pub(super) struct Preconditions {
    if_match: Option<Tags>,
    if_none_match: Option<Tags>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Proceed,
    IfMatchFailed,
    IfNoneMatchFailed,
}

impl Preconditions {
    pub(super) fn parse(headers: &HeaderMap) -> Result<Preconditions, Error> {
        let if_match = Tags::parse(headers, &IF_MATCH)?;
        Ok(Preconditions { if_match, if_none_match: Tags::parse(headers, &IF_NONE_MATCH)? })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.if_match.is_none() && self.if_none_match.is_none()
    }

    /// Evaluates them for a key with this mod revision, or for a missing key.
    pub(super) fn evaluate(&self, found: Option<Revision>) -> Verdict {
        if self.if_match.as_ref().is_some_and(|tags| !tags.matches(found)) {
            Verdict::IfMatchFailed
        } else if self.if_none_match.as_ref().is_some_and(|tags| tags.matches(found)) {
            Verdict::IfNoneMatchFailed
        } else {
            Verdict::Proceed
        }
    }

    /// Comparisons that hold only if the preconditions do. A transaction has no "or", so they
    /// accept only one tag of `If-Match`: `expected` if it is listed, and otherwise the newest.
    pub(super) fn comparisons(&self, key: &Bytes, expected: Option<Revision>) -> Vec<Comparison> {
        let compare = |relation, revision| Comparison {
            keys: Keys::Key(key.clone()),
            relation,
            operand: Operand::ModRevision(revision),
        };
        let missing = Revision(0);
        let mut comparisons = Vec::from_iter(self.if_match.as_ref().map(|tags| match tags {
            Tags::Any => compare(Relation::Greater, missing),
            Tags::Revisions(listed) => {
                let expected = expected.filter(|it| listed.contains(it));
                match expected.or(listed.iter().max().copied()) {
                    Some(revision) => compare(Relation::Equal, revision),
                    // No key passes this comparison.
                    None => compare(Relation::Less, missing),
                }
            }
        }));
        match &self.if_none_match {
            Some(Tags::Any) => comparisons.push(compare(Relation::Equal, missing)),
            // A header that excludes no revision is still a condition, and needs read permission.
            Some(Tags::Revisions(listed)) if listed.is_empty() => {
                comparisons.push(compare(Relation::Less, Revision(u64::MAX)));
            }
            Some(Tags::Revisions(listed)) => {
                comparisons.extend(listed.iter().map(|it| compare(Relation::NotEqual, *it)));
            }
            None => {}
        }
        comparisons
    }
}

impl Tags {
    fn parse(headers: &HeaderMap, name: &HeaderName) -> Result<Option<Tags>, Error> {
        let lines: Vec<&[u8]> = headers.get_all(name).iter().map(HeaderValue::as_bytes).collect();
        if lines.is_empty() {
            return Ok(None);
        }
        let text = lines.join(&b',');
        if text.trim_ascii() == b"*" {
            return Ok(Some(Tags::Any));
        }
        let tags = split_tags(&text).ok_or_else(|| {
            Error::usage(format!(
                "invalid value {} for `{name}`: expected * or up to {TAGS_MAX} entity tags such \
                 as \"17\"",
                quoted(&text)
            ))
        })?;
        // `If-Match` uses the strong comparison, in which a weak tag matches nothing.
        let usable = tags.into_iter().filter(|tag| !tag.is_weak || name == IF_NONE_MATCH);
        let canonical = usable.filter(|tag| !tag.text.starts_with(b"0"));
        let revisions = canonical.filter_map(|tag| decimal(tag.text).map(Revision));
        Ok(Some(Tags::Revisions(revisions.collect())))
    }

    fn matches(&self, found: Option<Revision>) -> bool {
        found.is_some_and(|found| match self {
            Tags::Any => true,
            Tags::Revisions(listed) => listed.contains(&found),
        })
    }
}

struct Tag<'a> {
    is_weak: bool,
    text: &'a [u8],
}

/// Splits a list of 1 to [`TAGS_MAX`] tags. A number needs no quotes, because shells remove them.
fn split_tags(mut rest: &[u8]) -> Option<Vec<Tag<'_>>> {
    let mut tags = Vec::new();
    while let Some(start) = rest.iter().position(|byte| !b", \t".contains(byte)) {
        let item = rest.get(start..)?;
        let weak = item.strip_prefix(b"W/\"");
        let (text, after) = match weak.or(item.strip_prefix(b"\"")) {
            Some(inside) => {
                let end = inside.iter().position(|byte| *byte == b'"')?;
                (inside.get(..end)?, inside.get(end + 1..)?)
            }
            None => item.split_at(item.iter().take_while(|it| it.is_ascii_digit()).count()),
        };
        rest = after.trim_ascii_start();
        if tags.len() == TAGS_MAX || rest.first().is_some_and(|next| *next != b',') {
            return None;
        }
        tags.push(Tag { is_weak: weak.is_some(), text });
    }
    Some(tags).filter(|tags| !tags.is_empty())
}
