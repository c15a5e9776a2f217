//! How much room a text takes on a terminal, and where it is broken into lines.

use unicode_width::UnicodeWidthChar;

/// How many columns of a terminal a text takes.
pub(super) fn width_of(text: &str) -> usize {
    text.chars().map(|character| character.width().unwrap_or(0)).sum()
}

/// The width of the longest piece of a text that has no space in it.
pub(super) fn longest_word(text: &str) -> usize {
    text.split(' ').map(width_of).max().unwrap_or(0)
}

/// Breaks a text into lines of at most this width: at a space where there is one, and else inside a
/// word that is longer than a line. There is always one line.
pub(crate) fn wrap(text: &str, width: usize) -> Vec<&str> {
    let mut lines = Vec::new();
    let mut rest = text;
    while let Some(end) = end_of_line(rest, width) {
        let (line, next) = rest.split_at(end);
        let at_space = match next.starts_with(' ') {
            true => Some(end),
            false => line.rfind(' ').filter(|space| !line.split_at(*space).0.trim().is_empty()),
        };
        let (line, next) = rest.split_at(at_space.unwrap_or(end));
        lines.push(line.trim_end_matches(' '));
        rest = next.trim_start_matches(' ');
    }
    lines.push(rest);
    lines
}

/// A text beside what it belongs to, and below it where it would have to be broken inside a word. A
/// word that is longer than a line is left to the terminal: so it can still be copied.
pub(super) fn beside(head: &str, text: &str, width: usize) -> Vec<String> {
    let column = width_of(head);
    let room = width.saturating_sub(column);
    if longest_word(text) <= room {
        let mut lines = wrap(text, room).into_iter();
        let first = format!("{head}{}", lines.next().unwrap_or_default());
        let others = lines.map(|line| format!("{:column$}{line}", ""));
        return std::iter::once(first.trim_end().to_owned()).chain(others).collect();
    }
    let column = column - width_of(head.trim_start()) + 2;
    let room = width.saturating_sub(column).max(longest_word(text));
    let others = wrap(text, room).into_iter().map(|line| format!("{:column$}{line}", ""));
    std::iter::once(head.trim_end().to_owned()).chain(others).collect()
}

/// Where a line of this width ends in a text that is longer. A line has one character at least.
fn end_of_line(text: &str, width: usize) -> Option<usize> {
    let mut used = 0;
    for (place, character) in text.char_indices() {
        used += character.width().unwrap_or(0);
        if used > width && place > 0 {
            return Some(place);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::{longest_word, width_of, wrap};

    #[test]
    fn a_text_is_broken_at_spaces_and_a_long_word_inside() {
        assert_eq!(wrap("connection refused", 18), ["connection refused"]);
        assert_eq!(wrap("connection refused", 17), ["connection", "refused"]);
        assert_eq!(wrap("a bc  def", 4), ["a bc", "def"]);
        assert_eq!(wrap("0123456789 ab", 4), ["0123", "4567", "89", "ab"]);
        assert_eq!(wrap("", 4), [""]);
    }

    #[test]
    fn every_text_is_broken_at_every_width() {
        for text in ["日本語 テキスト", "  two  spaces  ", "é\u{301}", "🙂🙂🙂", " "]
        {
            for width in 0..12 {
                let lines = wrap(text, width);
                let letters = |text: &str| text.replace(' ', "");
                assert_eq!(letters(&lines.concat()), letters(text));
                let widest = lines.iter().map(|line| width_of(line)).max().unwrap();
                assert!(widest <= width.max(2), "{lines:?} at {width}");
            }
        }
    }

    #[test]
    fn wide_characters_take_two_columns() {
        assert_eq!((width_of("日本"), longest_word("a 日本 b")), (4, 4));
    }
}
