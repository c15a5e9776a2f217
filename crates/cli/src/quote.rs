//! Writes a word so that a shell reads it back as one word. What could do harm on a terminal, or is
//! no text, is written as `printf` knows it, since not every shell has a quote for that.

use std::ffi::OsStr;
use std::fmt::Write as _;
use std::os::unix::ffi::OsStrExt;

use kvstore::escape::is_unprintable;

/// The word as it can be typed into any shell.
pub(crate) fn quoted(word: impl AsRef<OsStr>) -> String {
    let mut quoted = String::new();
    for chunk in word.as_ref().as_bytes().utf8_chunks() {
        let mut rest = chunk.valid();
        while !rest.is_empty() {
            let (plain, after) = rest.split_at(plain_length(rest));
            let (harmful, after) = after.split_at(harmful_length(after));
            quoted.push_str(&text(plain));
            if !harmful.is_empty() {
                quoted.push_str(&printed(harmful.as_bytes()));
            }
            rest = after;
        }
        if !chunk.invalid().is_empty() {
            quoted.push_str(&printed(chunk.invalid()));
        }
    }
    if quoted.is_empty() { "''".to_owned() } else { quoted }
}

/// The word as it can be typed at the prompt of `kvctl shell`, which has quotes and nothing else.
pub(crate) fn quoted_at_prompt(word: &str) -> String {
    if word.is_empty() { "''".to_owned() } else { text(word) }
}

/// The length of the start that can be shown as it is. Line feeds at the very end belong to it,
/// because a shell removes them from the output of `printf`.
fn plain_length(text: &str) -> usize {
    text.trim_end_matches('\n').find(is_unprintable).unwrap_or(text.len())
}

/// The length of the start that `printf` must write. A line feed takes the next character along.
fn harmful_length(text: &str) -> usize {
    let mut previous = None;
    let is_after = |it: char| previous.replace(it) != Some('\n') && !is_unprintable(it);
    let body = text.trim_end_matches('\n');
    body.find(is_after).unwrap_or(body.len())
}

fn text(text: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "_-./:,=+@%^".contains(c);
    match text.chars().all(plain) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

fn printed(bytes: &[u8]) -> String {
    let mut octal = String::with_capacity(bytes.len() * 4);
    for byte in bytes {
        // Writing to a String cannot fail.
        let _ = write!(octal, "\\{byte:03o}");
    }
    format!("\"$(printf '{octal}')\"")
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;
    use std::os::unix::ffi::OsStrExt;
    use std::process::Command;

    use super::{quoted, quoted_at_prompt};

    #[test]
    fn what_a_shell_would_take_apart_is_quoted() {
        assert_eq!(quoted("app/key-1"), "app/key-1");
        assert_eq!(quoted("two words"), "'two words'");
        assert_eq!(quoted("it's"), r"'it'\''s'");
        assert_eq!(quoted("$HOME"), "'$HOME'");
        assert_eq!(quoted(""), "''");
        assert_eq!(quoted("a\nbc"), r#"a"$(printf '\012\142')"c"#);
        assert_eq!(quoted(OsStr::from_bytes(b"a'\xff")), r#"'a'\'''"$(printf '\377')""#);
        assert_eq!(quoted_at_prompt("a\tb"), "'a\tb'");
    }

    #[test]
    fn a_shell_reads_every_word_back_as_it_was() {
        let all: Vec<u8> = (1..=255).collect();
        let words: [&[u8]; 10] = [
            &all,
            b"",
            b"-n",
            b"\n",
            b"ends in a line\n",
            b"\na\n\nb\x1b\n\n",
            b"\x1b[31m red \x1b[0m",
            b"a\xff\n",
            "é \u{85} [a-z]* ~ !! # \\".as_bytes(),
            b"`ls` $(ls) \"$HOME\" 'x'",
        ];
        for word in words {
            let line = format!("printf %s {}", quoted(OsStr::from_bytes(word)));
            let output = Command::new("sh").args(["-c", &line]).output().unwrap();
            assert_eq!(output.stdout, word, "{line}");
            assert!(!line.chars().any(|c| c.is_control() && c != '\n'), "{line:?}");
        }
    }
}
