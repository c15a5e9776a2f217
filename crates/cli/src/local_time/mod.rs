//! Reads times as people type them, and prints them with their zone.

mod parse;

pub(crate) use archive::time::{describe, local, utc};
use kvstore::wire::feed::Moment;
use serde_json::{Value, json};

pub(crate) use self::parse::{TimePoint, parse, parse_point};

pub(crate) fn moment_json(moment: Moment) -> Value {
    json!({ "revision": moment.revision.0, "time": utc(moment.time_ms) })
}
