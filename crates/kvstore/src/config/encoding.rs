//! Reads a small text file. It is in UTF-8, or in UTF-16 with a byte order mark, which is how
//! PowerShell saves files.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use super::{ConfigError, ConfigLocation};

/// What to do about a file that cannot be decoded.
pub const ENCODING_REMEDY: &str =
    "save the file as UTF-8; UTF-16 needs a byte order mark, and other encodings are not supported";

/// Far more than any configuration needs. The path may name a device or an endless pipe.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Reads the file at `path`, unless it is too large to be a configuration.
pub(super) fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        let what = format!("the file is too large (limit {FILE_BYTES_MAX} bytes)");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, what));
    }
    Ok(bytes)
}

/// The text of the file at `path`.
pub(super) fn decode(path: &Path, bytes: &[u8]) -> Result<String, ConfigError> {
    let (text, encoding, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    // Text has no NUL, and the YAML parser would take one for the end of the file.
    let Some(at) = text.find(|it| it == '\0' || (is_malformed && it == '\u{fffd}')) else {
        return Ok(text.into_owned());
    };
    let line = text.split_at(at).0.split('\n').count() as u64;
    Err(ConfigError::Invalid {
        place: ConfigLocation { path: path.to_owned(), line: Some(line), key: None },
        problem: format!("the file is not valid {} text", encoding.name()),
        remedy: ENCODING_REMEDY.to_owned(),
    })
}

/// What came into a line with a copy out of a web page or a word processor, and what to do about
/// it: it looks right, so that no complaint about the syntax helps.
pub(super) fn find_copied(line: &str) -> Option<(String, &'static str)> {
    if line.trim_start().starts_with("```") {
        return Some((
            "``` is a Markdown code fence, not TOML".to_owned(),
            "remove the lines that begin with ```",
        ));
    }
    let plain = |it: char| match it {
        '“' | '”' | '„' | '‟' | '«' | '»' | '＂' | '‘' | '’' | '‚' => {
            Some("a quotation mark")
        }
        '\u{a0}' | '\u{2000}'..='\u{200a}' | '\u{202f}' | '\u{3000}' => Some("a space"),
        '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' => Some("nothing"),
        '＝' => Some("="),
        _ => None,
    };
    let (found, looks) = line.chars().find_map(|it| Some((it, plain(it)?)))?;
    let problem =
        format!("unexpected character U+{:04X}, which looks like {looks}", u32::from(found));
    Some((
        problem,
        "retype this part of the line; the character was probably pasted from another document",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decoded(bytes: &[u8]) -> Result<String, String> {
        decode(Path::new("kv.toml"), bytes).map_err(|error| error.to_string())
    }

    #[test]
    fn a_byte_order_mark_selects_the_encoding() {
        let text = "# für Zoë, 日本, 🗝, \u{fffd}\r\ncluster = \"demo\"\r\n";
        let marked = format!("\u{feff}{text}");
        let utf_16 = |order: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(order).collect();
        let forms: [Vec<u8>; 4] = [
            text.into(),
            marked.clone().into(),
            utf_16(u16::to_le_bytes),
            utf_16(u16::to_be_bytes),
        ];
        for bytes in forms {
            assert_eq!(decoded(&bytes).as_deref(), Ok(text), "{bytes:02x?}");
        }
    }

    #[test]
    fn another_encoding_is_refused_with_the_line_and_the_remedy() {
        let cases: [(&[u8], u64, &str); 5] = [
            (b"cluster = \"demo\"\n# f\xfcr Ana\n", 2, "UTF-8"),
            (b"c\0l\0", 1, "UTF-8"),
            (b"\0c\0l", 1, "UTF-8"),
            (b"\xff\xfe\0\0c\0\0\0", 1, "UTF-16LE"),
            (b"\xff\xfe\n\0c\0l", 2, "UTF-16LE"),
        ];
        for (bytes, line, name) in cases {
            let problem = format!("kv.toml:{line}: the file is not valid {name} text");
            assert_eq!(decoded(bytes), Err(format!("{problem}; {ENCODING_REMEDY}")));
        }
    }
}
