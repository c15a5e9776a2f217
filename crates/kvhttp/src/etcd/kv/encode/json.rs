//! KV responses in the gateway's JSON. All strings are numbers or base64, so none needs escapes.

use std::fmt::Display;
use std::io::Write;

use base64::prelude::{BASE64_STANDARD, Engine};
use kvstore::store::EntryRef;

use super::Outline;
use crate::etcd::kv::output::{Entries, Output};
use crate::pb::etcdserverpb::ResponseHeader;

pub(super) fn write(output: Output, out: &mut Outline) {
    out.text.push(b'{');
    match output {
        Output::Range { header, entries, has_more, count } => {
            write_header(header, &mut out.text);
            write_array("kvs", entries, out);
            write_flag("more", has_more, &mut out.text);
            write_number("count", count, &mut out.text);
        }
        Output::Put { header, previous } => {
            write_header(header, &mut out.text);
            if previous.len() > 0 {
                write_name("prev_kv", &mut out.text);
                out.push_list(0, previous);
            }
        }
        Output::Delete { header, deleted, previous } => {
            write_header(header, &mut out.text);
            write_number("deleted", deleted, &mut out.text);
            write_array("prev_kvs", previous, out);
        }
        Output::Txn { header, succeeded, responses, .. } => {
            write_header(header, &mut out.text);
            write_flag("succeeded", succeeded, &mut out.text);
            write_responses(responses, out);
        }
        Output::StreamChunk(range) => {
            write_name("range_response", &mut out.text);
            write(*range, out);
        }
    }
    out.text.push(b'}');
}

fn write_responses(responses: Vec<Output>, out: &mut Outline) {
    if responses.is_empty() {
        return;
    }
    write_name("responses", &mut out.text);
    for (at, response) in responses.into_iter().enumerate() {
        out.text.extend_from_slice(if at == 0 { b"[{" } else { b",{" });
        let name = match response {
            Output::Range { .. } | Output::StreamChunk(_) => "response_range",
            Output::Put { .. } => "response_put",
            Output::Delete { .. } => "response_delete_range",
            Output::Txn { .. } => "response_txn",
        };
        write_name(name, &mut out.text);
        write(response, out);
        out.text.push(b'}');
    }
    out.text.push(b']');
}

fn write_array(name: &str, entries: Entries, out: &mut Outline) {
    if entries.len() > 0 {
        write_name(name, &mut out.text);
        out.text.push(b'[');
        out.push_list(0, entries);
        out.text.push(b']');
    }
}

fn write_header(header: Option<ResponseHeader>, out: &mut Vec<u8>) {
    let Some(header) = header else { return };
    write_name("header", out);
    out.push(b'{');
    write_number("cluster_id", header.cluster_id, out);
    write_number("member_id", header.member_id, out);
    write_number("revision", header.revision, out);
    write_number("raft_term", header.raft_term, out);
    out.push(b'}');
}

/// Writes everything before the base64 of the value.
pub(super) fn begin_entry(entry: EntryRef<'_>, out: &mut Vec<u8>) {
    out.extend_from_slice(b"{\"key\":\"");
    write_base64(entry.key, out);
    out.push(b'"');
    write_number("create_revision", entry.state.create_revision.0, out);
    write_number("mod_revision", entry.state.mod_revision.0, out);
    write_number("version", entry.state.version, out);
    if !entry.value.is_empty() {
        out.extend_from_slice(b",\"value\":\"");
    }
}

/// Writes everything after the base64 of the value.
pub(super) fn end_entry(entry: EntryRef<'_>, out: &mut Vec<u8>) {
    if !entry.value.is_empty() {
        out.push(b'"');
    }
    write_number("lease", entry.lease.map_or(0, |id| id.get().cast_signed()), out);
    out.push(b'}');
}

pub(super) fn write_base64(bytes: &[u8], out: &mut Vec<u8>) {
    let start = out.len();
    out.resize(start + bytes.len().div_ceil(3) * 4, 0);
    let written = BASE64_STANDARD.encode_slice(bytes, out.split_at_mut(start).1);
    assert!(written.is_ok(), "base64 takes four bytes for every three");
}

/// Writes the name of a member, after a comma unless it is the first of its object.
fn write_name(name: &str, out: &mut Vec<u8>) {
    if out.last() != Some(&b'{') {
        out.push(b',');
    }
    out.push(b'"');
    out.extend_from_slice(name.as_bytes());
    out.extend_from_slice(b"\":");
}

fn write_flag(name: &str, is_set: bool, out: &mut Vec<u8>) {
    if is_set {
        write_name(name, out);
        out.extend_from_slice(b"true");
    }
}

fn write_number<N: Display + Default + PartialEq>(name: &str, number: N, out: &mut Vec<u8>) {
    if number != N::default() {
        write_name(name, out);
        // Writing to a vector cannot fail.
        let _ = write!(out, "\"{number}\"");
    }
}
