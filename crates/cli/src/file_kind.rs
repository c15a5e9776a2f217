//! Recognizes a file that was given to the wrong command by its first bytes, and says what to type.

use std::path::Path;

use crate::quote::quoted;

/// Magic numbers, the compressor, and what writes the content to standard output.
const COMPRESSED: [(&[u8], &str, &str); 5] = [
    (b"\x1f\x8b", "gzip", "gunzip -c"),
    (b"\x28\xb5\x2f\xfd", "zstd", "zstd -dc"),
    (b"\xfd7zXZ", "xz", "xz -dc"),
    (b"BZh", "bzip2", "bunzip2 -c"),
    (b"PK\x03\x04", "zip", "unzip -p"),
];

/// The magic number of bbolt, behind the header of its first page.
const BBOLT_MAGIC: &[u8] = b"\xed\xda\x0c\xed";
const SNAPSHOT_MAGIC: &str = "KVCTLSNP";

/// What a file is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileKind {
    /// What `snapshot save` writes.
    Snapshot,
    /// The same, after a shell has taken it for text.
    ReencodedSnapshot,
    /// What `export` writes.
    JsonLines,
    /// What `show -o json` writes.
    ShowDocument,
    /// A JSON array.
    JsonArray,
    /// What `etcdctl get -w json` writes.
    EtcdDocument,
    /// What `etcdctl snapshot save` writes.
    EtcdSnapshot,
    /// The compressor, and the command that undoes it.
    Compressed(&'static str, &'static str),
}

impl FileKind {
    /// `None` if the first bytes are of no known kind.
    pub(crate) fn detect(head: &[u8]) -> Option<FileKind> {
        if let Some((_, name, undo)) = COMPRESSED.iter().find(|it| head.starts_with(it.0)) {
            return Some(FileKind::Compressed(name, undo));
        }
        if head.get(16..20) == Some(BBOLT_MAGIC) {
            return Some(FileKind::EtcdSnapshot);
        }
        if head.starts_with(SNAPSHOT_MAGIC.as_bytes()) {
            return Some(FileKind::Snapshot);
        }
        // Without white space, byte-order marks and the zeros of UTF-16.
        let text: Vec<u8> = head.iter().copied().filter(u8::is_ascii_graphic).collect();
        let beginnings = [
            (SNAPSHOT_MAGIC, FileKind::ReencodedSnapshot),
            ("{\"header\":", FileKind::EtcdDocument),
            ("{\"revision\":", FileKind::ShowDocument),
            ("{\"", FileKind::JsonLines),
            ("[{", FileKind::JsonArray),
        ];
        beginnings.into_iter().find(|it| text.starts_with(it.0.as_bytes())).map(|it| it.1)
    }

    /// Whether `kvctl import` reads such a file.
    pub(crate) fn is_importable(self) -> bool {
        matches!(self, FileKind::JsonLines | FileKind::JsonArray | FileKind::EtcdDocument)
    }

    /// What the file is, and what to type. `piped` is the command that got it, with `-` for it.
    pub(crate) fn explain(self, path: &Path, piped: &str) -> [String; 2] {
        let file = if path == Path::new("-") { "FILE".to_owned() } else { quoted(path) };
        let import = |filter: &str| {
            format!(
                "to import its keys, overwriting existing ones, run: {filter} {file} | kvctl \
                 import -"
            )
        };
        let import_directly = format!("import it into a running cluster: kvctl import {file}");
        let (what, next) = match self {
            FileKind::Snapshot => ("a snapshot", import("kvctl snapshot show")),
            FileKind::ReencodedSnapshot => (
                "a snapshot that was re-encoded as text, for example by `>` in PowerShell",
                "the file cannot be repaired; save a new snapshot: kvctl snapshot save FILE"
                    .to_owned(),
            ),
            FileKind::JsonLines => ("a JSON Lines file", import_directly),
            FileKind::ShowDocument => (
                "a single JSON document, such as the output of `show -o json`",
                import("jq -c '.entries[]'"),
            ),
            FileKind::JsonArray => {
                ("a JSON array, such as the output of `consul kv export`", import_directly)
            }
            FileKind::EtcdDocument => ("the output of `etcdctl get -w json`", import_directly),
            FileKind::EtcdSnapshot => (
                "an etcd snapshot",
                format!(
                    "to restore all of it, see `kvctl help snapshot restore`; to import its \
                     keys: kvctl snapshot show {file} | kvctl import -"
                ),
            ),
            FileKind::Compressed(name, undo) => {
                let next = format!("decompress it: {undo} {file} | {piped}");
                return [format!("it is compressed with {name}"), next];
            }
        };
        [format!("it is {what}"), next]
    }
}
