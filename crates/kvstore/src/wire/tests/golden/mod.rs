//! The bytes of every message with every variant in it, as they were released. Where a variant
//! changes its place, or a new one comes before others, both ends of a test go on understanding
//! each other, since both were built from the same sources; old programs hear garbage.
//!
//! `released.txt` has a line for each message, command and snapshot of protocol versions 7 and 8
//! and feature levels 0 to 6. A checksum freezes it. `ADD_BYTES=1 cargo test --workspace --lib
//! golden` writes all other examples to `unreleased.txt`. They need a later protocol version or
//! feature level, and move to `released.txt` when that is released.

mod auth;
mod certificates;
mod clients;
mod details;
mod digest;
mod feed;
mod forwarding;
mod handshakes;
mod history;
mod nested;
mod peers;
mod ping;
mod repair;
mod requests;
mod responses;
mod server_reports;
mod state;
mod usage;

use super::*;
use crate::wire::frame::FRAME_BYTES_MAX;
use data_encoding::HEXLOWER;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The CRC-32 of `released.txt`. Only a release changes it.
const RELEASED_CHECKSUM: u32 = 0x01a5_9efa;

/// The messages that only release 0.2.0 sends, and what they are decoded as.
const RECEIVED_ONLY: [(&str, &str); 5] = [
    ("peer/raft/pre-vote-granted-if-unanimous", "PreVoteGranted"),
    ("peer/raft/vote-granted-if-unanimous", "VoteGranted"),
    ("peer/raft/start-request", "StaleTerm"),
    ("peer/raft/dials-request", "StaleTerm"),
    ("peer/raft/dialed", "StaleTerm"),
];

/// Examples of an enum with their names, one for each variant. A new variant, or a new field of
/// one, does not compile before it stands here.
macro_rules! every {
    ($type:ty { $($name:literal $pattern:pat => $example:expr,)+ }) => {{
        fn name(it: &$type) -> &'static str {
            match it {
                $($pattern => $name,)+
            }
        }
        let examples: Vec<(&'static str, $type)> = vec![$(($name, $example)),+];
        for (expected, example) in &examples {
            assert_eq!(name(example), *expected, "an example of another variant");
        }
        examples
    }};
}

/// The same for an enum whose variants have no fields.
macro_rules! units {
    ($type:ident { $($name:literal $variant:ident,)+ }) => {
        every!($type { $($name $type::$variant => $type::$variant,)+ })
    };
}

use {every, units};

/// What is said, by name.
#[derive(Default)]
struct Golden {
    said: BTreeMap<String, String>,
}

impl Golden {
    fn add(&mut self, name: impl Into<String>, bytes: &[u8]) {
        let name = name.into();
        let hex = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert!(self.said.insert(name.clone(), hex).is_none(), "{name} is there twice");
    }

    /// Adds a frame, which must be read as what it was written from.
    fn add_frame<T: PartialEq + std::fmt::Debug>(
        &mut self,
        name: impl Into<String>,
        bytes: &BytesMut,
        message: &T,
        read: impl FnOnce(&Frame) -> Result<T, DecodeError>,
    ) {
        let name = name.into();
        let frame = frame::decode(&mut bytes.clone(), FRAME_BYTES_MAX).unwrap().unwrap();
        assert_eq!(read(&frame).as_ref(), Ok(message), "{name}");
        self.add(name, bytes);
    }

    /// Compares with what was released.
    fn check(self) {
        let text = include_str!("released.txt");
        let checksum = crc32fast::hash(text.as_bytes());
        assert_eq!(checksum, RELEASED_CHECKSUM, "released.txt was edited; restore it");
        let lines = text.lines().map(|line| line.split_once(' ').expect("a name, then bytes"));
        let released: BTreeMap<&str, &str> = lines.collect();
        let mut changed: Vec<String> = Vec::new();
        let mut new = String::new();
        for (name, said) in &self.said {
            match released.get(name.as_str()) {
                Some(released) if released == said => {}
                Some(released) => {
                    changed.push(format!("{name}\n  released: {released}\n  now:      {said}"));
                }
                None => new += &format!("{name} {said}\n"),
            }
        }
        for (name, meaning) in RECEIVED_ONLY {
            let mut bytes = BytesMut::from(&*HEXLOWER.decode(released[name].as_bytes()).unwrap());
            let frame = frame::decode(&mut bytes, FRAME_BYTES_MAX).unwrap().unwrap();
            let Ok(peer::PeerMessage::Raft { message, .. }) = peer::decode(&frame) else {
                panic!("{name} is no Raft message")
            };
            assert_eq!(message.name(), meaning);
        }
        let is_sent = |name: &&&str| RECEIVED_ONLY.iter().all(|(only, _)| only != *name);
        let gone = released.keys().filter(is_sent).filter(|name| !self.said.contains_key(**name));
        changed.extend(gone.map(|name| format!("{name}\n  is not said at all")));
        assert!(
            changed.is_empty(),
            "programs that were released cannot read these {} messages, or say them otherwise:\n{}",
            changed.len(),
            changed.join("\n")
        );
        let path = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
        let path = path.join("src/wire/tests/golden/unreleased.txt");
        if std::env::var_os("ADD_BYTES").is_some() {
            std::fs::write(&path, &new).unwrap();
        }
        let unreleased = std::fs::read_to_string(&path).unwrap();
        assert_eq!(new, unreleased, "unreleased.txt is out of date; run with ADD_BYTES=1");
    }
}

#[test]
fn every_message_has_the_bytes_that_were_released() {
    let mut golden = Golden::default();
    handshakes::add(&mut golden);
    requests::add(&mut golden);
    responses::add(&mut golden);
    peers::add(&mut golden);
    state::add(&mut golden);
    history::add(&mut golden);
    forwarding::add(&mut golden);
    auth::add(&mut golden);
    certificates::add(&mut golden);
    details::add(&mut golden);
    server_reports::add(&mut golden);
    repair::add(&mut golden);
    digest::add(&mut golden);
    ping::add(&mut golden);
    usage::add(&mut golden);
    clients::add(&mut golden);
    feed::add(&mut golden);
    golden.check();
}
