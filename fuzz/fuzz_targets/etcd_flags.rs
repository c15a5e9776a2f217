//! Parses arbitrary text as etcd's configuration file, and as the value of each kind of flag.

#![no_main]
#![allow(dead_code, reason = "the target only parses")]

#[path = "../../crates/cli/src/etcd/flags.rs"]
mod flags;
#[path = "../../crates/cli/src/etcd/values.rs"]
mod values;
#[path = "../../crates/cli/src/etcd/yaml.rs"]
mod yaml;

use flags::Kind;
use values::Value;

libfuzzer_sys::fuzz_target!(|text: &str| {
    if let Err((line, _)) = yaml::parse(text) {
        assert!(line <= text.split(['\n', '\r']).count() + 1, "an error is after the last line");
    }
    if let Ok(Value::Integer(number)) = Value::parse(Kind::Integer, text) {
        assert_eq!(Value::parse(Kind::Integer, &number.to_string()), Ok(Value::Integer(number)));
    }
    if let Some(nanoseconds) = values::nanoseconds(text) {
        assert_eq!(values::nanoseconds(&format!("{nanoseconds}ns")), Some(nanoseconds));
    }
});
