//! KV responses in protobuf. The field numbers are those of `kv.proto` and `mvcc.proto`.

use kvstore::store::{EntryRef, LeaseId};
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, message};

use super::Outline;
use crate::etcd::kv::output::Output;
use crate::pb::etcdserverpb::ResponseHeader;

/// Every field number is below 16, so its tag takes one byte.
const TAG_BYTES: usize = 1;

/// The size of a message.
pub(super) fn message_bytes(output: &Output) -> usize {
    let header_bytes = |header: &Option<ResponseHeader>| {
        header.as_ref().map_or(0, |header| message::encoded_len(1, header))
    };
    match output {
        Output::Range { header, entries, has_more, count } => {
            let numbers = number_bytes((*has_more).into()) + number_bytes(*count);
            header_bytes(header) + entries.protobuf_bytes + numbers
        }
        Output::Put { header, previous } => header_bytes(header) + previous.protobuf_bytes,
        Output::Delete { header, deleted, previous } => {
            header_bytes(header) + number_bytes(*deleted) + previous.protobuf_bytes
        }
        Output::Txn { header, succeeded, responses_bytes, .. } => {
            header_bytes(header) + number_bytes((*succeeded).into()) + responses_bytes
        }
        Output::StreamChunk(range) => field_bytes(message_bytes(range)),
    }
}

/// The size of a response within a transaction, with its tags and lengths.
pub(in crate::etcd::kv) fn response_bytes(response: &Output) -> usize {
    field_bytes(field_bytes(message_bytes(response)))
}

pub(super) fn write(output: Output, out: &mut Outline) {
    let write_header = |header: Option<ResponseHeader>, out: &mut Outline| {
        out.text.reserve(64);
        header.inspect(|header| message::encode(1, header, &mut out.text));
    };
    match output {
        Output::Range { header, entries, has_more, count } => {
            write_header(header, out);
            out.push_list(2, entries);
            write_number(3, has_more.into(), &mut out.text);
            write_number(4, count, &mut out.text);
        }
        Output::Put { header, previous } => {
            write_header(header, out);
            out.push_list(2, previous);
        }
        Output::Delete { header, deleted, previous } => {
            write_header(header, out);
            write_number(2, deleted, &mut out.text);
            out.push_list(3, previous);
        }
        Output::Txn { header, succeeded, responses, .. } => {
            write_header(header, out);
            write_number(2, succeeded.into(), &mut out.text);
            for response in responses {
                let field = match response {
                    Output::Range { .. } | Output::StreamChunk(_) => 1,
                    Output::Put { .. } => 2,
                    Output::Delete { .. } => 3,
                    Output::Txn { .. } => 4,
                };
                let bytes = message_bytes(&response);
                begin_field(3, field_bytes(bytes), &mut out.text);
                begin_field(field, bytes, &mut out.text);
                write(response, out);
            }
        }
        Output::StreamChunk(range) => {
            begin_field(1, message_bytes(&range), &mut out.text);
            write(*range, out);
        }
    }
}

/// The size of an entry as a field of another message, if its value has this length.
pub(in crate::etcd) fn entry_bytes(entry: EntryRef<'_>, value_len: usize) -> usize {
    field_bytes(key_value_bytes(entry, value_len))
}

fn key_value_bytes(EntryRef { key, state, lease, .. }: EntryRef<'_>, value_len: usize) -> usize {
    let numbers = [
        state.create_revision.0,
        state.mod_revision.0,
        state.version,
        lease.map_or(0, LeaseId::get),
    ];
    let value_bytes = if value_len == 0 { 0 } else { field_bytes(value_len) };
    field_bytes(key.len()) + value_bytes + numbers.into_iter().map(number_bytes).sum::<usize>()
}

/// Writes everything before the bytes of the value.
pub(super) fn begin_entry(field: u32, entry: EntryRef<'_>, out: &mut Vec<u8>) {
    begin_field(field, key_value_bytes(entry, entry.value.len()), out);
    begin_field(1, entry.key.len(), out);
    out.extend_from_slice(entry.key);
    write_number(2, entry.state.create_revision.0, out);
    write_number(3, entry.state.mod_revision.0, out);
    write_number(4, entry.state.version, out);
    if !entry.value.is_empty() {
        begin_field(5, entry.value.len(), out);
    }
}

/// Writes everything after the bytes of the value.
pub(super) fn end_entry(entry: EntryRef<'_>, out: &mut Vec<u8>) {
    write_number(6, entry.lease.map_or(0, LeaseId::get), out);
}

fn field_bytes(content_bytes: usize) -> usize {
    TAG_BYTES + encoded_len_varint(content_bytes as u64) + content_bytes
}

fn begin_field(field: u32, content_bytes: usize, out: &mut Vec<u8>) {
    encode_key(field, WireType::LengthDelimited, out);
    encode_varint(content_bytes as u64, out);
}

fn number_bytes(number: u64) -> usize {
    if number == 0 { 0 } else { TAG_BYTES + encoded_len_varint(number) }
}

fn write_number(field: u32, number: u64, out: &mut Vec<u8>) {
    if number != 0 {
        encode_key(field, WireType::Varint, out);
        encode_varint(number, out);
    }
}
