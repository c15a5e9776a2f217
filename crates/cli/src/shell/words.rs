//! Splits a line into words the way a Unix shell does, without its expansions: blanks separate,
//! quotes and backslashes keep together. `#` is no comment, since `set a #1` means what it says.
//! A word that is a JSON object or array is taken verbatim.

use crate::quoting_mistakes::{self, json_word};

/// Bounds the time and memory that one line takes.
const WORDS_MAX: usize = 1000;

/// A word that only starts like JSON may be scanned to the end of the line. After this many such
/// words, the rest of the line follows the ordinary quoting rules.
const JSON_ATTEMPTS_MAX: usize = 16;

/// Why a line cannot be split.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum WordsError {
    /// A quote was opened and not closed.
    #[error("the quote {0} is not closed")]
    OpenQuote(char),
    /// The line ends in a backslash.
    #[error("the line ends in a backslash")]
    LoneBackslash,
    /// The line has more than [`WORDS_MAX`] words.
    #[error("the line has too many words (limit {WORDS_MAX})\nhint: quote a value with spaces")]
    TooManyWords,
}

/// A line that was split.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Split {
    pub(crate) words: Vec<String>,
    /// One for each word whose quoting is probably a mistake.
    pub(crate) warnings: Vec<String>,
}

/// Splits a line into words.
pub(crate) fn split(line: &str) -> Result<Split, WordsError> {
    let (mut split, mut rest) = (Split::default(), line.trim_start());
    let mut failed_attempts = 0;
    while !rest.is_empty() {
        if split.words.len() == WORDS_MAX {
            return Err(WordsError::TooManyWords);
        }
        let may_be_json = failed_attempts < JSON_ATTEMPTS_MAX;
        let json = may_be_json.then(|| json_word(rest, char::is_whitespace)).flatten();
        let (word, typed_bytes) = match json {
            Some(json) => (json.to_owned(), json.len()),
            None => first_word(rest)?,
        };
        let (typed, after) = rest.split_at(typed_bytes);
        failed_attempts += usize::from(json.is_none() && typed.contains(['{', '[']));
        split.warnings.extend(quoting_mistakes::warning(typed, &word));
        split.words.push(word);
        rest = after.trim_start();
    }
    Ok(split)
}

/// The word as it must be typed. Unlike quotes, backslashes keep the common prefix of two words.
pub(super) fn escaped(word: &str) -> String {
    let is_special = |it: char| it.is_whitespace() || "'\"\\".contains(it);
    word.chars().flat_map(|it| is_special(it).then_some('\\').into_iter().chain([it])).collect()
}

/// Returns the first word without its quotes, and its length with them.
fn first_word(text: &str) -> Result<(String, usize), WordsError> {
    let (mut word, mut characters) = (String::new(), text.chars());
    loop {
        let typed_bytes = text.len() - characters.as_str().len();
        match characters.next().filter(|it| !it.is_whitespace()) {
            None => return Ok((word, typed_bytes)),
            Some(quote @ ('\'' | '"')) => loop {
                match characters.next().ok_or(WordsError::OpenQuote(quote))? {
                    closing if closing == quote => break,
                    '\\' if quote == '"' => escaped_in_quotes(&mut characters, &mut word)?,
                    inner => word.push(inner),
                }
            },
            Some('\\') => word.push(characters.next().ok_or(WordsError::LoneBackslash)?),
            Some(other) => word.push(other),
        }
    }
}

/// Takes what follows a backslash in double quotes. Only a quote and a backslash are special there;
/// before any other character the backslash stands for itself.
fn escaped_in_quotes(
    characters: &mut std::str::Chars<'_>,
    word: &mut String,
) -> Result<(), WordsError> {
    match characters.next() {
        Some(special @ ('"' | '\\')) => word.push(special),
        Some(other) => word.extend(['\\', other]),
        None => return Err(WordsError::OpenQuote('"')),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{WordsError, split as words};

    fn split(line: &str) -> Vec<String> {
        words(line).unwrap().words
    }

    #[test]
    fn only_what_would_split_a_word_is_escaped() {
        assert_eq!(super::escaped("a/$b"), "a/$b");
        assert_eq!(split(&super::escaped(r#"a b'"\"#)), [r#"a b'"\"#]);
    }

    #[test]
    fn blanks_separate_and_quotes_keep_together() {
        assert_eq!(split("  set  d\t8 "), ["set", "d", "8"]);
        assert_eq!(
            split("set motto 'easy  to'\" understand\""),
            ["set", "motto", "easy  to understand"]
        );
        assert_eq!(split(r#"set a "say \"hi\" \n""#), ["set", "a", r#"say "hi" \n"#]);
        assert_eq!(split(r"set a\ b 'it'\''s'"), ["set", "a b", "it's"]);
        assert_eq!(split("set empty ''"), ["set", "empty", ""]);
        assert_eq!(split("set a #1"), ["set", "a", "#1"]);
        assert_eq!(split(" \t"), Vec::<String>::new());
    }

    #[test]
    fn what_is_left_open_is_an_error() {
        assert_eq!(words("set a 'b"), Err(WordsError::OpenQuote('\'')));
        assert_eq!(words("set a \"b\\"), Err(WordsError::OpenQuote('"')));
        assert_eq!(words("set a \\"), Err(WordsError::LoneBackslash));
    }
}
