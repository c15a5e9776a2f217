//! The formats that an import reads, and how their first characters identify them.

use crate::text_lines::is_file_mark;

/// The fields of etcd's response to a get. `jq --sort-keys` changes which one comes first.
const ETCD_FIELDS: [&str; 4] = ["header", "kvs", "more", "count"];

/// The format of an input.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Format {
    /// The output of `kvctl export`.
    #[default]
    JsonLines,
    /// The output of `etcdctl get -w json`, or of etcd's JSON gateway.
    Etcd,
    /// The output of `consul kv export`, or of Consul's HTTP API.
    Consul,
}

impl Format {
    /// Identifies the input that starts with `head`. `None` if that depends on later characters.
    pub(super) fn detect(head: &[u8]) -> Option<Format> {
        let is_visible = |byte: &u8| !byte.is_ascii_whitespace() && !is_file_mark(*byte);
        let head: Vec<u8> = head.iter().copied().filter(is_visible).take(16).collect();
        let etcd = ETCD_FIELDS.into_iter().flat_map(|field| {
            [format!("{{\"{field}\""), format!("[{{\"{field}\"")].map(|it| (it, Format::Etcd))
        });
        let consul = ["[{", "[]"].map(|start| (start.to_owned(), Format::Consul));
        for (start, format) in etcd.chain(consul) {
            if head.starts_with(start.as_bytes()) {
                return Some(format);
            }
            if start.as_bytes().starts_with(&head) {
                return None;
            }
        }
        Some(Format::JsonLines)
    }

    /// Its name in JSON output.
    pub(super) fn name(self) -> &'static str {
        match self {
            Format::JsonLines => "jsonl",
            Format::Etcd => "etcd",
            Format::Consul => "consul",
        }
    }

    /// What an import counts, in the singular and the plural. etcdctl prints all keys on one line,
    /// so only JSON Lines is counted in lines.
    pub(super) fn unit(self) -> (&'static str, &'static str) {
        match self {
            Format::JsonLines => ("line", "lines"),
            Format::Etcd | Format::Consul => ("entry", "entries"),
        }
    }

    /// A number with its unit, such as `2 lines`.
    pub(super) fn count(self, count: u64) -> String {
        let (one, many) = self.unit();
        format!("{count} {}", if count == 1 { one } else { many })
    }
}
