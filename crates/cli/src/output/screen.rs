//! Keeps stored data from controlling a terminal, whatever the format of the output. A pipe or a
//! file gets the exact bytes.

use std::borrow::Cow;
use std::fmt::Write as _;
use std::io::{self, IsTerminal, Write};

use kvstore::escape::is_unprintable;

/// A stream that escapes what it writes to a terminal. Each write must have whole characters.
pub(crate) struct Screen<Stream> {
    stream: Stream,
    is_terminal: bool,
}

impl<Stream: IsTerminal> Screen<Stream> {
    pub(crate) fn new(stream: Stream) -> Screen<Stream> {
        Screen { is_terminal: stream.is_terminal(), stream }
    }
}

/// Standard output, for anything that may contain data.
pub(crate) fn stdout() -> Screen<io::Stdout> {
    Screen::new(io::stdout())
}

/// Standard error, for anything that may contain data.
pub(crate) fn stderr() -> Screen<io::Stderr> {
    Screen::new(io::stderr())
}

impl<Stream: Write> Write for Screen<Stream> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self.is_terminal {
            true => self.stream.write_all(harmless(bytes).as_bytes()).map(|()| bytes.len()),
            false => self.stream.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}

/// Keeps tabs and the ends of lines. The escapes are those of JSON, which therefore stays valid.
pub(crate) fn harmless(bytes: &[u8]) -> Cow<'_, str> {
    let is_harmful = |it: char| is_unprintable(it) && it != '\n' && it != '\t';
    if let Ok(text) = str::from_utf8(bytes)
        && !text.contains(is_harmful)
    {
        return text.into();
    }
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        let mut characters = chunk.valid().chars();
        while let Some(character) = characters.next() {
            let ends_line = character == '\r' && characters.as_str().starts_with('\n');
            if is_harmful(character) && !ends_line {
                // Writing to a String cannot fail.
                let _ = write!(text, "\\u{:04x}", u32::from(character));
            } else {
                text.push(character);
            }
        }
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    text.into()
}

#[cfg(test)]
mod tests {
    use super::harmless;

    #[test]
    fn only_tabs_and_line_ends_remain() {
        assert_eq!(harmless("é\\\ta\r\nb\n".as_bytes()), "é\\\ta\r\nb\n");
        assert_eq!(harmless(b"a\rb\x1b[2J\xc2\x9b\x9b"), r"a\u000db\u001b[2J\u009b\x9b");
    }

    #[test]
    fn json_keeps_its_meaning() {
        let value = serde_json::json!("\\\u{202e}\u{7f}\u{9b}\u{1b}");
        let shown = harmless(value.to_string().as_bytes()).into_owned();
        assert!(shown.is_ascii() && !shown.contains(char::is_control), "{shown}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&shown).unwrap(), value);
    }
}
