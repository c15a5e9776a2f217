//! Translates the requests of a watch stream into commands.

use bytes::Bytes;
use kvstore::frontend::stream::{Command, Refused, WatchOptions};
use kvstore::store::command::CommandLimits;
use kvstore::store::watch::WatchFilter;
use kvstore::store::{Keys, Revision};

use crate::pb::etcdserverpb::watch_create_request::FilterType;
use crate::pb::etcdserverpb::watch_request::RequestUnion;
use crate::pb::etcdserverpb::{WatchCreateRequest, WatchRequest};

/// The lowest key. As the end of a range, it means that the range has no end.
const ZERO: &[u8] = &[0];

/// The reason for refusing a watch with a negative start revision.
pub(super) const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";

/// Returns `None` for a request of no known kind, which etcd ignores.
pub(super) fn command(request: WatchRequest, limits: &CommandLimits) -> Option<Command> {
    Some(match request.request_union? {
        RequestUnion::CreateRequest(create) => create_command(&create, limits),
        RequestUnion::CancelRequest(cancel) => Command::Cancel(cancel.watch_id),
        RequestUnion::ProgressRequest(_) => Command::RequestProgress,
    })
}

fn create_command(request: &WatchCreateRequest, limits: &CommandLimits) -> Command {
    let Ok(start) = u64::try_from(request.start_revision) else {
        return Command::Refuse(Refused::Invalid(COMPACTED), None);
    };
    let key_bytes_max = limits.key_bytes_max as usize;
    let Some(keys) = keys(&request.key, &request.range_end, key_bytes_max) else {
        let [from, to] = [&request.key, &request.range_end].map(|it| shorten(it, key_bytes_max));
        let reason = Refused::Invalid("mvcc: watcher range is empty");
        return Command::Refuse(reason, Some(Keys::Range(from, Some(to))));
    };
    let passes = |filter: FilterType| !request.filters.contains(&filter.into());
    let (puts, deletes) = (passes(FilterType::Noput), passes(FilterType::Nodelete));
    Command::Create(WatchOptions {
        id: Some(request.watch_id).filter(|id| *id != 0),
        filter: WatchFilter { keys, puts, deletes, previous: request.prev_kv },
        start: (start != 0).then_some(Revision(start)),
        wants_ticks: request.progress_notify,
        accepts_fragments: request.fragment,
    })
}

/// Returns `None` if the range is empty. A range that is a prefix becomes one, because the index of
/// watches finds prefixes faster.
fn keys(key: &[u8], end: &[u8], key_bytes_max: usize) -> Option<Keys> {
    let copy = |bound: &[u8]| shorten(bound, key_bytes_max);
    let key = if key.is_empty() { ZERO } else { key };
    Some(match end {
        [] => Keys::Key(copy(key)),
        ZERO => Keys::Range(copy(key), None),
        _ if key >= end => return None,
        _ if is_end_of_prefix(end, key) => Keys::Prefix(copy(key)),
        _ => Keys::Range(copy(key), Some(copy(end))),
    })
}

/// No stored key can tell a bound from its first `key_bytes_max + 1` bytes. The copy also lets the
/// buffer of the request go.
fn shorten(bound: &[u8], key_bytes_max: usize) -> Bytes {
    Bytes::copy_from_slice(bound.get(..=key_bytes_max).unwrap_or(bound))
}

fn is_end_of_prefix(end: &[u8], prefix: &[u8]) -> bool {
    let (Some((end_last, end)), Some((last, prefix))) = (end.split_last(), prefix.split_last())
    else {
        return false;
    };
    end == prefix && last.checked_add(1) == Some(*end_last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shortened_bounds_and_prefixes_select_the_same_keys_as_the_request() {
        let mut words = vec![Vec::new()];
        for at in 0..1 + 4 + 16 + 64 {
            let longer = [0, 1, 2, 255].map(|byte| [words[at].as_slice(), &[byte]].concat());
            words.extend(longer);
        }
        let stored: Vec<_> = words.iter().filter(|it| (1..=2).contains(&it.len())).collect();
        for (key, end) in words[1..].iter().flat_map(|key| words.iter().map(move |end| (key, end)))
        {
            let found = keys(key, end, 2);
            for stored in &stored {
                let expected = match end.as_slice() {
                    [] => *stored == key,
                    _ => *stored >= key && (end == ZERO || *stored < end),
                };
                assert_eq!(found.as_ref().is_some_and(|it| it.contains(stored)), expected);
            }
        }
    }
}
