//! How far an update of existing keys may exceed the quota of a prefix.
//!
//! Kubernetes makes an object larger before it deletes it: the API server marks it, and controllers
//! then write a final status of any size. If those writes were refused, a full prefix could not be
//! emptied. Each kind of update has its own limit, so that ordinary updates cannot use up the space
//! that a deletion needs.

use prost::Message;

/// Any update may use the grace if it adds at most this much.
const SMALL_GROWTH_BYTES: u64 = 1024;

/// The grace is this part of the quota, and at least this many bytes.
const GRACE_DIVISOR: u64 = 4;
const GRACE_BYTES_MIN: u64 = 64 << 10;

/// What a value is, as far as quotas are concerned. A later variant gets more grace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ValueKind {
    #[default]
    Other,
    /// An object that Kubernetes has encrypted, so that a mark would be invisible.
    Encrypted,
    /// An object of Kubernetes that has a deletion timestamp.
    Terminating,
}

/// The path to `metadata.deletionTimestamp` in Kubernetes' `runtime.Unknown`.
#[derive(Message)]
struct Envelope {
    #[prost(message, optional, tag = "2")]
    object: Option<Object>,
}

#[derive(Message)]
struct Object {
    #[prost(message, optional, tag = "1")]
    metadata: Option<Metadata>,
}

#[derive(Message)]
struct Metadata {
    #[prost(message, optional, tag = "9")]
    deletion_timestamp: Option<()>,
}

impl ValueKind {
    pub(super) fn of(value: &[u8]) -> ValueKind {
        const JSON_FIELD: &[u8] = b"\"deletionTimestamp\":\"";
        let is_terminating = match value.strip_prefix(b"k8s\0") {
            Some(message) => {
                let metadata = Envelope::decode(message).ok().and_then(|it| it.object?.metadata);
                metadata.is_some_and(|it| it.deletion_timestamp.is_some())
            }
            None if value.starts_with(b"k8s:enc:") => return ValueKind::Encrypted,
            None => {
                (value.starts_with(b"{\"apiVersion\":") || value.starts_with(b"{\"kind\":"))
                    && value.windows(JSON_FIELD.len()).any(|it| it == JSON_FIELD)
            }
        };
        if is_terminating { ValueKind::Terminating } else { ValueKind::Other }
    }

    /// By how much an update that adds `growth_bytes` may exceed `quota_bytes`, if it gets a grace.
    pub(super) fn grace_bytes(self, growth_bytes: u64, quota_bytes: u64) -> Option<u64> {
        let grace = (quota_bytes / GRACE_DIVISOR).max(GRACE_BYTES_MIN);
        match self {
            ValueKind::Terminating => Some(2 * grace),
            _ if growth_bytes <= SMALL_GROWTH_BYTES => Some(grace),
            ValueKind::Encrypted => Some(grace / 2),
            ValueKind::Other => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ValueKind::{self, Encrypted, Other, Terminating};

    /// A Pod whose metadata has a name, a creation timestamp and these further fields.
    fn pod(fields: &[u8]) -> Vec<u8> {
        let field =
            |tag: u8, content: &[u8]| [&[tag << 3 | 2, content.len() as u8], content].concat();
        let metadata = [&field(1, b"web")[..], &field(8, b"\x08\x01"), fields].concat();
        let object = [field(1, &metadata), field(2, &field(9, b"spec"))].concat();
        [&b"k8s\0"[..], &field(1, b"\x0a\x02v1"), &field(2, &object)].concat()
    }

    #[test]
    fn only_an_object_with_a_deletion_timestamp_is_terminating() {
        let marked = pod(b"\x4a\x02\x08\x02");
        for (value, expected) in [
            (&marked[..], Terminating),
            (&marked[..marked.len() - 1], Other),
            (&pod(b"")[..], Other),
            (br#"{"apiVersion":"a/v1","metadata":{"deletionTimestamp":"2027"}}"#, Terminating),
            (br#"{"apiVersion":"a/v1","metadata":{"deletionTimestamp":null}}"#, Other),
            (br#"{"deletionTimestamp":"2027"}"#, Other),
            (b"k8s:enc:aescbc:v1:key1:", Encrypted),
            (b"", Other),
        ] {
            assert_eq!(ValueKind::of(value), expected, "{}", value.escape_ascii());
        }
    }

    #[test]
    fn other_updates_leave_space_for_each_step_of_a_deletion() {
        let grace = |kind: ValueKind, growth| kind.grace_bytes(growth, 1 << 20);
        assert_eq!(grace(Other, 1025), None);
        assert!(grace(Terminating, 20_000) > grace(Other, 30));
        assert!(grace(Encrypted, 30) > grace(Encrypted, 20_000));
        assert!(grace(Encrypted, 20_000).is_some());
    }
}
