//! How much room a text takes on a terminal, and where it is broken into lines.

use std::borrow::Cow;

use textwrap::{Options, WordSplitter};
use unicode_width::UnicodeWidthStr;

/// The width of the longest piece of a text that has no space in it.
pub(super) fn longest_word(text: &str) -> usize {
    text.split(' ').map(str::width).max().unwrap_or(0)
}

/// Breaks a text into lines of at most this width: at a space where there is one, and else inside a
/// word that is longer than a line. There is always one line.
pub(crate) fn wrap(text: &str, width: usize) -> Vec<Cow<'_, str>> {
    // A text that fits keeps its trailing spaces, which may be part of a value.
    if text.width() <= width { vec![text.into()] } else { textwrap::wrap(text, options(width)) }
}

/// Wraps a text after `head`, with a hanging indent. A word that is longer than a line is left to
/// the terminal, so that it can be copied.
pub(crate) fn hanging(head: &str, text: &str, width: usize) -> Vec<String> {
    if text.trim().is_empty() {
        return vec![head.trim_end().to_owned()];
    }
    let indent = " ".repeat(head.width());
    let options = options(width).break_words(false).initial_indent(head).subsequent_indent(&indent);
    textwrap::wrap(text, options).iter().map(|line| line.trim_end().to_owned()).collect()
}

/// A text beside what it belongs to, or below it if a word would not fit there.
pub(super) fn beside(head: &str, text: &str, width: usize) -> Vec<String> {
    if head.width() + longest_word(text) <= width {
        return hanging(head, text, width);
    }
    let indent = " ".repeat(head.len() - head.trim_start().len() + 2);
    [vec![head.trim_end().to_owned()], hanging(&indent, text, width)].concat()
}

/// Flags and names contain hyphens, so a line does not end at one.
fn options<'a>(width: usize) -> Options<'a> {
    Options::new(width).word_splitter(WordSplitter::NoHyphenation)
}

#[cfg(test)]
mod tests {
    use super::{hanging, longest_word, wrap};

    #[test]
    fn a_text_is_broken_at_spaces_and_a_long_word_inside() {
        assert_eq!(wrap("use --from-line", 12), ["use", "--from-line"]);
        assert_eq!(wrap("0123456789 ab", 4), ["0123", "4567", "89", "ab"]);
        assert_eq!(wrap(" a  ", 4), [" a  "]);
        assert_eq!(wrap("", 4), [""]);
    }

    #[test]
    fn a_head_is_printed_with_or_without_a_text() {
        assert_eq!(hanging("- ", "one 0123456789", 6), ["- one", "  0123456789"]);
        assert_eq!(hanging("name  ", "", 80), ["name"]);
    }

    #[test]
    fn wide_characters_take_two_columns() {
        assert_eq!(longest_word("a 日本 b"), 4);
    }
}
