//! The bytes of a configuration file as text. Editors on Windows save files with a byte-order mark
//! or in UTF-16; both say unmistakably what they are, so they are read. A file in a code page does
//! not say which, so it is refused, with the line and with how to save it.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use super::{ConfigError, ConfigLocation};

const UTF_8_MARK: &[u8] = b"\xef\xbb\xbf";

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
pub(super) fn decode(path: &Path, bytes: Vec<u8>) -> Result<String, ConfigError> {
    let invalid = |line: Option<u64>, problem: String, remedy: &str| ConfigError::Invalid {
        place: ConfigLocation { path: path.to_owned(), line },
        problem,
        remedy: remedy.to_owned(),
    };
    if let Some(encoding) = find_wide(&bytes) {
        let decoded = encoding.decode(&bytes);
        let broken = || {
            let problem =
                format!("the file is encoded in {} and contains invalid characters", encoding.name);
            invalid(None, problem, "save the file as UTF-8")
        };
        return decoded.map(|text| plain_lines(&text)).ok_or_else(broken);
    }
    let text = String::from_utf8(bytes).map_err(|error| {
        let at = error.utf8_error().valid_up_to();
        let bytes = error.as_bytes();
        let before = bytes.get(..at).unwrap_or_default();
        let line = before.iter().filter(|byte| **byte == b'\n').count() as u64 + 1;
        let byte = bytes.get(at).copied().unwrap_or_default();
        let problem = format!(
            "the file is not valid UTF-8: invalid byte {byte:#04x}, which is {:?} in Latin-1 \
             (Windows-1252)",
            in_windows_1252(byte)
        );
        invalid(
            Some(line),
            problem,
            "save the file as UTF-8 (most editors offer this under \"Save as\")",
        )
    })?;
    Ok(plain_lines(&text))
}

/// The text of a file in UTF-16 or UTF-32; `None` for any other file.
#[cfg(feature = "tls")]
pub(crate) fn decode_wide(bytes: &[u8]) -> Option<String> {
    find_wide(bytes)?.decode(bytes)
}

/// The text without its byte-order mark, and with lines that end as TOML has them, where all of
/// them end as on old Macs.
fn plain_lines(text: &str) -> String {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    match text.contains('\n') {
        true => text.to_owned(),
        false => text.replace('\r', "\n"),
    }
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

/// An encoding with more than one byte for each character.
#[derive(Clone, Copy)]
struct Wide {
    name: &'static str,
    unit_bytes: usize,
    is_little_endian: bool,
}

const WIDE: [Wide; 4] = [
    Wide { name: "UTF-32", unit_bytes: 4, is_little_endian: true },
    Wide { name: "UTF-32", unit_bytes: 4, is_little_endian: false },
    Wide { name: "UTF-16", unit_bytes: 2, is_little_endian: true },
    Wide { name: "UTF-16", unit_bytes: 2, is_little_endian: false },
];

/// The encoding that the first bytes speak of: by a byte-order mark, or by the zeros that stand
/// beside each ASCII character, with one of which every configuration begins.
fn find_wide(bytes: &[u8]) -> Option<Wide> {
    if bytes.starts_with(UTF_8_MARK) {
        return None;
    }
    WIDE.into_iter().find(|wide| {
        let first = bytes.get(..wide.unit_bytes).and_then(|unit| wide.unit(unit));
        first.is_some_and(|first| first == 0xfeff || (1..0x80).contains(&first))
    })
}

impl Wide {
    fn unit(self, bytes: &[u8]) -> Option<u32> {
        let push = |unit: u32, byte: &u8| unit << 8 | u32::from(*byte);
        let is_whole = bytes.len() == self.unit_bytes;
        is_whole.then(|| match self.is_little_endian {
            true => bytes.iter().rev().fold(0, push),
            false => bytes.iter().fold(0, push),
        })
    }

    fn decode(self, bytes: &[u8]) -> Option<String> {
        let units = bytes.chunks(self.unit_bytes).map(|unit| self.unit(unit));
        let units = units.collect::<Option<Vec<u32>>>()?;
        let units = units.strip_prefix(&[0xfeff]).unwrap_or(&units);
        match self.unit_bytes {
            4 => units.iter().map(|unit| char::from_u32(*unit)).collect(),
            _ => {
                let units = units.iter().filter_map(|unit| u16::try_from(*unit).ok());
                char::decode_utf16(units).collect::<Result<String, _>>().ok()
            }
        }
    }
}

/// The character of a byte in the code page that most files without a mark are in.
fn in_windows_1252(byte: u8) -> char {
    const FROM_0X80: [char; 32] = [
        '€', '\u{81}', '‚', 'ƒ', '„', '…', '†', '‡', 'ˆ', '‰', 'Š', '‹', 'Œ', '\u{8d}', 'Ž',
        '\u{8f}', '\u{90}', '‘', '’', '“', '”', '•', '–', '—', '˜', '™', 'š', '›', 'œ', '\u{9d}',
        'ž', 'Ÿ',
    ];
    let at = usize::from(byte).checked_sub(0x80);
    at.and_then(|at| FROM_0X80.get(at).copied()).unwrap_or(char::from(byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "# für Zoë, 日本, 🗝\r\ncluster = \"demo\"\r\n";

    fn decoded(bytes: Vec<u8>) -> Result<String, String> {
        decode(Path::new("kv.toml"), bytes).map_err(|error| error.to_string())
    }

    #[test]
    fn a_file_that_says_how_it_is_encoded_is_read() {
        let wide = |mark: &str, to_bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
            format!("{mark}{TEXT}").encode_utf16().flat_map(to_bytes).collect()
        };
        let widest = |to_bytes: fn(u32) -> [u8; 4]| -> Vec<u8> {
            format!("\u{feff}{TEXT}").chars().flat_map(|it| to_bytes(it.into())).collect()
        };
        for bytes in [
            TEXT.as_bytes().to_vec(),
            format!("\u{feff}{TEXT}").into_bytes(),
            wide("\u{feff}", u16::to_le_bytes),
            wide("\u{feff}", u16::to_be_bytes),
            wide("", u16::to_le_bytes),
            wide("", u16::to_be_bytes),
            widest(u32::to_le_bytes),
            widest(u32::to_be_bytes),
        ] {
            assert_eq!(decoded(bytes.clone()).as_deref(), Ok(TEXT), "{bytes:02x?}");
        }
        assert_eq!(decoded(Vec::new()).as_deref(), Ok(""));
        assert_eq!(decoded(b"a = 1\rb = 2\r".to_vec()).as_deref(), Ok("a = 1\nb = 2\n"));
    }

    #[test]
    fn a_file_in_a_code_page_is_refused_with_its_line_and_the_character() {
        assert_eq!(
            decoded(b"cluster = \"demo\"\n# f\xfcr Ana\n".to_vec()).unwrap_err(),
            "kv.toml:2: the file is not valid UTF-8: invalid byte 0xfc, which is 'ü' in Latin-1 \
             (Windows-1252); save the file as UTF-8 (most editors offer this under \"Save as\")"
        );
        let quoted = decoded(b"cluster = \x93demo\x94\n".to_vec()).unwrap_err();
        assert!(quoted.contains("0x93") && quoted.contains('“'), "{quoted}");
        let cut = decoded(b"\xff\xfec\0l".to_vec()).unwrap_err();
        assert!(
            cut.starts_with("kv.toml: the file is encoded in UTF-16 and contains invalid"),
            "{cut}"
        );
    }
}
