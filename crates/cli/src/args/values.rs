//! Values of arguments that need more than a string: bytes, durations, addresses, and where the
//! value of a `set` comes from.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use clap::builder::{OsStringValueParser, TypedValueParser};
pub(crate) use kvstore::config::parse_ttl as ttl;
use kvstore::config::{IO_THREADS_MAX, parse_address, parse_endpoint};
pub(super) use kvstore::config::{parse_address as address, parse_duration as duration};

/// Keys are bytes: whatever the shell hands over is taken as it is.
pub(super) fn raw() -> impl TypedValueParser<Value = Bytes> {
    OsStringValueParser::new().map(|text: OsString| Bytes::from(text.into_vec()))
}

/// Where the value of a write comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ValueSource {
    /// The argument itself.
    Inline(Bytes),
    /// `-`: standard input, to its end.
    Stdin,
    /// `--file`: the content of a file.
    File(PathBuf),
}

/// Tells a value from `-`.
impl From<OsString> for ValueSource {
    fn from(text: OsString) -> ValueSource {
        match text == "-" {
            true => ValueSource::Stdin,
            false => ValueSource::Inline(text.into_vec().into()),
        }
    }
}

/// The hint for a value that starts with `@`.
pub(crate) const FILE_OR_LITERAL: &str =
    "to store this text, add --literal; to store a file, add --file and remove the @";

/// The name after the `@` of a value. Other programs read that file, and so did kvctl 0.2.0.
pub(crate) fn name_after_at(value: &[u8]) -> Option<&Path> {
    let name = value.strip_prefix(b"@").filter(|name| !name.is_empty())?;
    Some(Path::new(OsStr::from_bytes(name)))
}

/// A value that is refused if it starts with `@` and `is_refused` holds for the rest.
pub(super) fn unless_at(
    is_refused: fn(&Path) -> bool,
) -> impl TypedValueParser<Value = ValueSource> {
    OsStringValueParser::new().try_map(move |text| match name_after_at(text.as_bytes()) {
        Some(name) if is_refused(name) => Err(format!("it starts with @; {FILE_OR_LITERAL}")),
        _ => Ok(ValueSource::from(text)),
    })
}

/// The path of a file that has the value.
pub(super) fn file() -> impl TypedValueParser<Value = ValueSource> {
    OsStringValueParser::new().map(|path| ValueSource::File(path.into()))
}

/// A value that is stored as typed.
pub(super) fn literal() -> impl TypedValueParser<Value = ValueSource> {
    raw().map(ValueSource::Inline)
}

/// Whether `@PATH` names a file. It is then refused where it would be text, because storing the
/// name in place of the content would lose a value unnoticed.
pub(crate) fn is_ambiguous(path: &Path) -> bool {
    path.metadata().is_ok_and(|metadata| !metadata.is_dir())
}

/// A number of I/O threads.
pub(crate) fn io_threads(text: &str) -> Result<u64, String> {
    let threads = text.parse().ok().filter(|threads| *threads <= IO_THREADS_MAX);
    threads.ok_or_else(|| format!("expected a number from 0 to {IO_THREADS_MAX}"))
}

/// One of several addresses or URLs of servers. A URL keeps its scheme.
pub(super) fn endpoint(text: &str) -> Result<String, String> {
    let is_url = !text.trim().contains(char::is_whitespace) && parse_endpoint(text).is_ok();
    listed_address(text).or_else(|error| is_url.then(|| text.trim().to_owned()).ok_or(error))
}

/// One of several addresses with commas between them.
pub(super) fn listed_address(text: &str) -> Result<String, String> {
    let error = match parse_address(text) {
        Ok(address) => return Ok(address),
        Err(error) => error.to_string(),
    };
    if text.trim().is_empty() {
        return Err(format!("{error}; remove any extra comma"));
    }
    let several = text.split(|it: char| it.is_whitespace() || it == ';');
    let several = several.filter(|part| !part.is_empty()).map(parse_address);
    match several.collect::<Result<Vec<String>, _>>() {
        Ok(several) => Err(format!("separate addresses with commas; write {}", several.join(","))),
        Err(_) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{duration, listed_address};

    #[test]
    fn a_duration_is_a_number_and_a_unit() {
        assert_eq!(duration("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(duration("5s"), Ok(Duration::from_secs(5)));
        assert_eq!(duration("2m"), Ok(Duration::from_secs(120)));
        for wrong in ["", "5", "s", "0s", "-1s", "5d", "99999999999999999999s", "999999h"] {
            assert!(duration(wrong).is_err(), "{wrong:?} must not be a duration");
        }
    }

    #[test]
    fn an_invalid_number_of_io_threads_is_reported_with_the_range() {
        assert_eq!(super::io_threads("64"), Ok(64));
        for wrong in ["65", "-1", "auto"] {
            assert_eq!(super::io_threads(wrong).unwrap_err(), "expected a number from 0 to 64");
        }
    }

    #[test]
    fn a_ttl_is_whole_seconds() {
        for (text, seconds) in [("30", 30), ("30s", 30), ("1h30m", 5400), ("7d", 604_800)] {
            assert_eq!(super::ttl(text), Ok(Duration::from_secs(seconds)));
        }
        for wrong in ["", "0", "0s", "500ms", "1.5s", "-1", "1h30", "s", "99999d"] {
            assert!(super::ttl(wrong).is_err(), "{wrong:?} must not be a TTL");
        }
    }

    #[test]
    fn a_list_of_addresses_has_single_commas() {
        assert_eq!(listed_address(" h:1"), Ok("h:1".to_owned()));
        for (wrong, remedy) in [
            ("", "remove any extra comma"),
            ("h:1 h:2", "write h:1,h:2"),
            ("h:1; h:2", "write h:1,h:2"),
            ("http://h:1", "is a URL; use h:1"),
        ] {
            let error = listed_address(wrong).unwrap_err();
            assert!(error.ends_with(remedy), "{wrong:?}: {error}");
        }
    }
}
