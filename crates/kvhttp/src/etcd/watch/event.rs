//! Encodes watch events as elements of the `events` field of a response.

use kvstore::frontend::stream::EventFormat;
use kvstore::store::EventRef;
use prost::encoding::{WireType, encode_key, encode_varint, int32};

use crate::etcd::kv::{protobuf_entry_bytes, write_entry};
use crate::pb::mvccpb::event::EventType;
use crate::rpc::Encoding;

/// Field numbers in `WatchResponse` and in `Event`.
const EVENTS: u32 = 11;
const TYPE: u32 = 1;
const KV: u32 = 2;
const PREV_KV: u32 = 3;

pub(super) fn format(encoding: Encoding) -> &'static EventFormat {
    match encoding {
        Encoding::Protobuf => &EventFormat { name: "etcd protobuf", append: append_protobuf },
        Encoding::Json => &EventFormat { name: "etcd JSON", append: append_json },
    }
}

fn append_protobuf(event: EventRef<'_>, out: &mut Vec<u8>) {
    let kind = event.is_delete.then_some(i32::from(EventType::Delete));
    let length = kind.map_or(0, |kind| int32::encoded_len(TYPE, &kind))
        + protobuf_entry_bytes(event.entry, event.entry.value.len())
        + event.previous.map_or(0, |it| protobuf_entry_bytes(it, it.value.len()));
    encode_key(EVENTS, WireType::LengthDelimited, out);
    encode_varint(length as u64, out);
    out.reserve(length);
    if let Some(kind) = kind {
        int32::encode(TYPE, &kind, out);
    }
    write_entry(Encoding::Protobuf, (KV, event.entry), out);
    if let Some(previous) = event.previous {
        write_entry(Encoding::Protobuf, (PREV_KV, previous), out);
    }
}

/// Each event starts with a comma.
fn append_json(event: EventRef<'_>, out: &mut Vec<u8>) {
    let start = if event.is_delete { r#",{"type":"DELETE","kv":"# } else { r#",{"kv":"# };
    out.extend_from_slice(start.as_bytes());
    write_entry(Encoding::Json, (KV, event.entry), out);
    if let Some(previous) = event.previous {
        out.extend_from_slice(br#","prev_kv":"#);
        write_entry(Encoding::Json, (PREV_KV, previous), out);
    }
    out.push(b'}');
}
