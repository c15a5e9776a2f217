//! Keys and values are bytes. This file shows them on a terminal, where control characters must do
//! no harm.

/// The longest piece of a value that a table or a message shows.
const SHOWN_CHARS_MAX: usize = 60;

/// Whether a character controls a terminal, ends a line, or changes the direction of the text.
#[must_use]
pub fn is_unprintable(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{61c}' | '\u{200e}' | '\u{200f}')
        || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Bytes as text of one line: control characters, backslashes and what is not UTF-8 are escaped, so
/// that different bytes never look the same.
#[must_use]
pub fn visible(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        let needs_escape = |character: char| is_unprintable(character) || character == '\\';
        for part in chunk.valid().split_inclusive(needs_escape) {
            let mut plain = part.chars();
            match plain.next_back().filter(|last| needs_escape(*last)) {
                Some(last) => {
                    text.push_str(plain.as_str());
                    text.extend(last.escape_default());
                }
                None => text.push_str(part),
            }
        }
        // The invalid bytes are not ASCII, so each becomes `\xNN`.
        chunk.invalid().escape_ascii().for_each(|byte| text.push(byte.into()));
    }
    text
}

/// The same, cut to what fits a line, with the size of the whole where it was cut.
#[must_use]
pub fn visible_short(bytes: &[u8]) -> String {
    // Four bytes a character at most: so much is enough to know whether to cut.
    let head = bytes.get(..SHOWN_CHARS_MAX * 4).unwrap_or(bytes);
    let text = visible(head);
    if head.len() == bytes.len() && text.chars().count() <= SHOWN_CHARS_MAX {
        return text;
    }
    let cut: String = text.chars().take(SHOWN_CHARS_MAX).collect();
    format!("{cut}... ({} bytes)", bytes.len())
}

#[cfg(test)]
mod tests {
    use super::{visible, visible_short};

    #[test]
    fn no_byte_can_reach_the_terminal_as_a_control_character() {
        let all: Vec<u8> = (0..=255).collect();
        let text = visible(&all);
        assert!(!text.chars().any(char::is_control), "{text}");
        assert_eq!(visible(b"a\n\x1b[31m\xff\xc3\xa9"), "a\\n\\u{1b}[31m\\xffé");
        assert_eq!(visible("a\u{202e}b".as_bytes()), r"a\u{202e}b");
        assert_eq!(visible(br"a\n"), r"a\\n", "which is not a and a new line");
    }

    #[test]
    fn a_long_value_is_cut_and_its_size_told() {
        assert_eq!(visible_short(&[b'x'; 60]), "x".repeat(60));
        assert_eq!(visible_short(&[b'x'; 61]), format!("{}... (61 bytes)", "x".repeat(60)));
        let long = "é".repeat(1_000_000);
        assert_eq!(
            visible_short(long.as_bytes()),
            format!("{}... (2000000 bytes)", "é".repeat(60))
        );
    }
}
