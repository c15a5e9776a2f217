//! Shell quoting removes quotes and backslashes, which corrupts pasted JSON, regular expressions
//! and Windows paths. `txn` and `shell` use this module to keep JSON intact and to warn otherwise.

use serde::de::IgnoredAny;

use crate::quote::quoted_at_prompt;

/// The longest word that a warning repeats.
const SHOWN_BYTES_MAX: usize = 200;

/// Returns the start of `text` if it is a JSON object or array, optionally after `--option=`, and
/// is followed by the end of a word.
pub(crate) fn json_word(text: &str, is_end: impl Fn(char) -> bool) -> Option<&str> {
    let json = Some(without_option(text)).filter(|json| json.starts_with(['{', '[']))?;
    let mut values = serde_json::Deserializer::from_str(json).into_iter::<IgnoredAny>();
    values.next()?.ok()?;
    let (word, rest) = text.split_at_checked(text.len() - json.len() + values.byte_offset())?;
    rest.chars().next().is_none_or(is_end).then_some(word)
}

/// Returns a warning if the word `typed`, which was read as `text`, has lost quotes or backslashes
/// that were probably data.
pub(crate) fn warning(typed: &str, text: &str) -> Option<String> {
    if typed == text {
        return None;
    }
    let lost = lost_characters(without_option(typed))?;
    if typed.len() > SHOWN_BYTES_MAX || typed.contains(char::is_control) {
        let start: String = typed.chars().take_while(|it| !it.is_control()).take(40).collect();
        return Some(format!(
            "the {lost} in `{start}...` were removed; to keep them, put the word in single quotes"
        ));
    }
    let value = without_option(typed);
    let option = typed.strip_suffix(value).unwrap_or_default();
    let inner = value.strip_prefix('"').and_then(|it| it.strip_suffix('"'));
    let meant = inner.filter(|it| json_word(it, |_| false).is_some()).unwrap_or(value);
    Some(format!(
        "`{typed}` was read as `{text}`; to keep the {lost}, use single quotes: {option}{}",
        quoted_at_prompt(meant)
    ))
}

/// Removes a leading `--option=`.
fn without_option(word: &str) -> &str {
    let is_in_name = |it: char| it.is_ascii_lowercase() || it == '-';
    let name = word.strip_prefix("--");
    name.and_then(|it| it.trim_start_matches(is_in_name).strip_prefix('=')).unwrap_or(word)
}

/// Names the characters that were probably removed by mistake. The forms that people and programs
/// use on purpose, such as `'it'\''s'`, `a\ b` and `dir/"a b"`, are not reported.
fn lost_characters(typed: &str) -> Option<&'static str> {
    let mut characters = typed.chars();
    // The unquoted text, and its length at the end of the latest quoted part.
    let (mut bare, mut after_quotes) = (String::new(), None);
    let mut has_needless_quotes = false;
    while let Some(character) = characters.next() {
        match character {
            '\\' if characters.next().is_some_and(is_plain) => return Some("backslashes"),
            '\\' => {}
            quote @ ('\'' | '"') => {
                // Quotes were nested, as in "{"a":1}".
                let between = after_quotes.and_then(|at| bare.get(at..)).unwrap_or_default();
                if between.starts_with(char::is_alphanumeric) {
                    return Some("quotes");
                }
                let is_needless = skip_quoted(&mut characters, quote);
                has_needless_quotes |= is_needless && quote == '"';
                after_quotes = Some(bare.len());
            }
            other => bare.push(other),
        }
    }
    let is_structured = after_quotes.is_some() && bare.contains(['{', '[', '<']);
    (is_structured || has_needless_quotes && bare.contains(['=', ',', ':', '(']))
        .then_some("quotes")
}

/// Skips to the closing quote, and returns whether the content would be the same without quotes.
fn skip_quoted(characters: &mut std::str::Chars<'_>, quote: char) -> bool {
    let mut is_needless = true;
    while let Some(character) = characters.next().filter(|it| *it != quote) {
        is_needless &= is_plain(character) || character == '-';
        if character == '\\' && quote == '"' {
            characters.next();
        }
    }
    is_needless
}

/// Whether the character never needs quoting.
fn is_plain(character: char) -> bool {
    character.is_alphanumeric() || "._/+:%".contains(character)
}
