//! Parses arbitrary text as the argument of `--time`.

#![no_main]
#![allow(dead_code, reason = "the target only parses")]

#[path = "../../crates/cli/src/local_time/parse.rs"]
mod parse;

libfuzzer_sys::fuzz_target!(|text: &str| {
    if let Ok(time_ms) = parse::parse(text) {
        let printed = jiff::Timestamp::from_millisecond(time_ms.cast_signed()).unwrap().to_string();
        assert_eq!(parse::parse(&printed), Ok(time_ms), "{printed}");
    }
});
