//! The words of the text form, each with its place. Quotes, backslashes and comments are those of a
//! Unix shell; nothing is expanded. A word that is a JSON object or array is taken verbatim.

use bytes::Bytes;

use super::builder::Mistake;
use crate::output::visible_short;
use crate::quoting_mistakes::json_word;

/// Word processors and chat programs put these in the place of `'` and `"`.
const CURLY_QUOTES: &str = "‘’‚“”„«»";

/// No operation or comparison has this many words, so reading stops there.
pub(super) const WORDS_MAX: usize = 16;

/// A word without its quotes.
#[derive(Clone, Debug)]
pub(super) struct Word<'a> {
    pub(super) offset: usize,
    pub(super) text: String,
    /// With its quotes, which keep it from being a keyword or an option.
    pub(super) typed: &'a str,
}

impl Word<'_> {
    pub(super) fn is_one_of(&self, keywords: &[&str]) -> bool {
        keywords.iter().any(|keyword| self.typed.eq_ignore_ascii_case(keyword))
    }

    /// As on the command line, `-` and negative numbers are data.
    pub(super) fn is_option(&self) -> bool {
        let name = self.typed.strip_prefix('-').unwrap_or_default();
        name.starts_with(|first: char| !first.is_ascii_digit() && first != '.')
    }

    /// A mistake whose sentence begins with this word.
    pub(super) fn mistake(&self, rest: &str) -> Mistake {
        Mistake::new(self.offset, format!("`{}` {rest}", visible_short(self.text.as_bytes())))
    }

    pub(super) fn number(&self) -> Result<u64, Mistake> {
        self.text.parse().map_err(|_| {
            self.mistake("is not a non-negative integer\nhint: use a number such as 17")
        })
    }

    pub(super) fn into_bytes(self) -> Bytes {
        self.text.into()
    }
}

/// A position in a text. A copy looks ahead.
#[derive(Clone, Copy)]
pub(super) struct Scanner<'a> {
    rest: &'a str,
    offset: usize,
}

impl<'a> Scanner<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        Scanner { rest: text, offset: 0 }
    }

    pub(super) fn offset(&self) -> usize {
        self.offset
    }

    pub(super) fn mistake(&self, text: impl Into<String>) -> Mistake {
        Mistake::new(self.offset, text)
    }

    fn take(&mut self, bytes: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(bytes);
        (self.rest, self.offset) = (rest, self.offset + bytes);
        taken
    }

    fn take_char_if(&mut self, wanted: impl Fn(char) -> bool) -> Option<char> {
        let next = self.rest.chars().next().filter(|next| wanted(*next))?;
        self.take(next.len_utf8());
        Some(next)
    }

    pub(super) fn take_while(&mut self, wanted: impl Fn(char) -> bool) -> &'a str {
        self.take(self.rest.find(|next| !wanted(next)).unwrap_or(self.rest.len()))
    }

    /// Takes this text if it comes next.
    pub(super) fn accept(&mut self, text: &str) -> bool {
        self.rest.starts_with(text).then(|| self.take(text.len())).is_some()
    }

    /// Skips blanks, comments, continued lines and these separators.
    pub(super) fn skip(&mut self, separators: &str) {
        loop {
            self.take_while(|it| separators.contains(it) || (it.is_whitespace() && it != '\n'));
            if self.accept("#") {
                self.take_while(|it| it != '\n');
            } else if !self.accept_continuation() {
                return;
            }
        }
    }

    /// A backslash at the end of a line, also with invisible blanks behind it.
    fn accept_continuation(&mut self) -> bool {
        let behind = self.rest.strip_prefix('\\').map(|it| it.trim_start_matches([' ', '\t']));
        let next_line = behind.and_then(|it| it.strip_prefix('\n'));
        next_line.map(|next_line| self.take(self.rest.len() - next_line.len())).is_some()
    }

    /// Takes the next word of this line if it is one of these.
    pub(super) fn keyword(&mut self, keywords: &[&str]) -> Option<Word<'a>> {
        let mut ahead = *self;
        let word = ahead.word("(").ok()?.filter(|word| word.is_one_of(keywords))?;
        *self = ahead;
        Some(word)
    }

    /// The next word of this line, which ends at a blank, at `;` or at one of `ends`.
    pub(super) fn word(&mut self, ends: &str) -> Result<Option<Word<'a>>, Mistake> {
        self.skip("");
        let is_end = |it: char| it.is_whitespace() || it == ';' || ends.contains(it);
        if let Some(typed) = json_word(self.rest, is_end) {
            let offset = self.offset;
            return Ok(Some(Word { offset, text: self.take(typed.len()).to_owned(), typed }));
        }
        let (mut start, mut text) = (*self, String::new());
        loop {
            let before = *self;
            match self.take_char_if(|it| !is_end(it)) {
                None => break,
                Some(quote @ ('\'' | '"')) => self.quoted(quote, &mut text).ok_or_else(|| {
                    before.mistake(format!(
                        "the quote {quote} is not closed\nhint: add the closing quote"
                    ))
                })?,
                Some('\\') => {
                    let lone = || before.mistake("the input ends in a backslash\nhint: remove it");
                    let escaped = self.take_char_if(|_| true).ok_or_else(lone)?;
                    text.extend((escaped != '\n').then_some(escaped));
                }
                Some(curly) if CURLY_QUOTES.contains(curly) => {
                    return Err(before.mistake(format!(
                        "{curly} is a curly quote\nhint: replace it with ' or \", or quote it if \
                         it is data"
                    )));
                }
                Some(other) => text.push(other),
            }
        }
        let offset = start.offset;
        let typed = start.take(self.offset - offset);
        Ok((!typed.is_empty()).then_some(Word { offset, text, typed }))
    }

    /// Reads up to the closing quote; `None` if there is none.
    fn quoted(&mut self, quote: char, text: &mut String) -> Option<()> {
        loop {
            match self.take_char_if(|_| true)? {
                closing if closing == quote => return Some(()),
                '\\' if quote == '"' => match self.take_char_if(|it| "\"\\$`\n".contains(it)) {
                    Some('\n') => {}
                    escaped => text.push(escaped.unwrap_or('\\')),
                },
                other => text.push(other),
            }
        }
    }
}
