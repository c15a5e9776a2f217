//! Finds the functions of a Rust source, so that the body of one can be exchanged. It knows as much
//! of the language as that takes: comments, strings, characters and brackets.

use std::ops::Range;

/// A source, taken apart into functions and what stands around them.
#[derive(Debug, PartialEq)]
pub(super) struct Outline<'a> {
    /// The bodies that can be exchanged, each with its braces. Functions within a body are a part
    /// of it.
    pub(super) bodies: Vec<Range<usize>>,
    /// All other code, without comments and blanks. `{}` stands for a body.
    pub(super) around: Vec<&'a str>,
}

impl Outline<'_> {
    pub(super) fn of(source: &str) -> Outline<'_> {
        let tokens = tokens(source);
        let text = |at: usize| tokens.get(at).map_or("", |token| &source[token.clone()]);
        let mut outline = Outline { bodies: Vec::new(), around: Vec::new() };
        let mut at = 0;
        while at < tokens.len() {
            let next = match text(at) {
                // What a macro says is no function yet.
                "macro_rules" => closing(&tokens, source, at + 3).map_or(at + 1, |end| end + 1),
                "fn" if !is_const(at, text) => match body(&tokens, source, at) {
                    Some((begin, end)) => {
                        outline.around.extend((at..begin).map(text));
                        outline.around.push("{}");
                        outline.bodies.push(tokens[begin].start..tokens[end].end);
                        at = end + 1;
                        continue;
                    }
                    None => at + 1,
                },
                _ => at + 1,
            };
            outline.around.extend((at..next).map(text));
            at = next;
        }
        outline
    }
}

/// A constant function cannot ask which bug is switched on.
fn is_const<'a>(at: usize, text: impl Fn(usize) -> &'a str) -> bool {
    let before = (0..at).rev().map(text);
    before.take_while(|word| ["const", "async", "unsafe"].contains(word)).any(|it| it == "const")
}

/// The tokens with which the body of a function begins and ends, if it has a body.
fn body(tokens: &[Range<usize>], source: &str, function: usize) -> Option<(usize, usize)> {
    let mut at = function + 1;
    loop {
        match &source[tokens.get(at)?.clone()] {
            "{" => return Some((at, closing(tokens, source, at)?)),
            ";" => return None,
            "(" | "[" => at = closing(tokens, source, at)? + 1,
            _ => at += 1,
        }
    }
}

/// The token that closes the bracket at `open`.
fn closing(tokens: &[Range<usize>], source: &str, open: usize) -> Option<usize> {
    let mut depth = 0;
    for (at, token) in tokens.iter().enumerate().skip(open) {
        match &source[token.clone()] {
            "(" | "[" | "{" => depth += 1,
            ")" | "]" | "}" => depth -= 1,
            _ => {}
        }
        if depth == 0 {
            return Some(at);
        }
    }
    None
}

/// Words, strings, characters, and single signs.
fn tokens(source: &str) -> Vec<Range<usize>> {
    let mut tokens = Vec::new();
    let mut at = 0;
    while let Some(first) = source[at..].chars().next() {
        let rest = &source[at..];
        let length = token_length(rest, first);
        if !first.is_whitespace() && !rest.starts_with("//") && !rest.starts_with("/*") {
            tokens.push(at..at + length);
        }
        at += length;
    }
    tokens
}

fn token_length(rest: &str, first: char) -> usize {
    if rest.starts_with("//") {
        return rest.find('\n').unwrap_or(rest.len());
    }
    if rest.starts_with("/*") {
        return block_comment(rest);
    }
    let is_in_word = |sign: char| sign.is_alphanumeric() || sign == '_';
    match first {
        '"' => quoted(rest, '"'),
        '\'' => character(rest).unwrap_or(1),
        _ if is_in_word(first) => {
            let word = rest.find(|sign| !is_in_word(sign)).unwrap_or(rest.len());
            match &rest[..word] {
                "r" | "br" | "cr" => word + raw_string(&rest[word..]).unwrap_or(0),
                "b" | "c" if rest[word..].starts_with('"') => word + quoted(&rest[word..], '"'),
                _ => word,
            }
        }
        _ => first.len_utf8(),
    }
}

/// Comments of this kind may hold others.
fn block_comment(rest: &str) -> usize {
    let (mut depth, mut at) = (0, 0);
    while at < rest.len() {
        let length = if rest[at..].starts_with("/*") {
            depth += 1;
            2
        } else if rest[at..].starts_with("*/") {
            depth -= 1;
            2
        } else {
            rest[at..].chars().next().map_or(1, char::len_utf8)
        };
        at += length;
        if depth == 0 {
            break;
        }
    }
    at
}

/// A string or character up to its closing quote.
fn quoted(rest: &str, quote: char) -> usize {
    let mut is_escaped = false;
    for (at, sign) in rest.char_indices().skip(1) {
        match sign {
            _ if is_escaped => is_escaped = false,
            '\\' => is_escaped = true,
            _ if sign == quote => return at + 1,
            _ => {}
        }
    }
    rest.len()
}

/// A character, if this quote does not begin a lifetime.
fn character(rest: &str) -> Option<usize> {
    let mut signs = rest.char_indices().skip(1);
    match (signs.next()?, signs.next()?) {
        ((_, '\\'), _) => Some(quoted(rest, '\'')),
        (_, (at, '\'')) => Some(at + 1),
        _ => None,
    }
}

/// `#"..."#`, as it stands behind an `r`.
fn raw_string(rest: &str) -> Option<usize> {
    let hashes = rest.find(|sign| sign != '#')?;
    let text = rest[hashes..].strip_prefix('"')?;
    let end = format!("\"{}", &rest[..hashes]);
    Some(hashes + 1 + text.find(&end)? + end.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bodies(source: &str) -> Vec<&str> {
        Outline::of(source).bodies.into_iter().map(|body| &source[body]).collect()
    }

    #[test]
    fn functions_are_found_with_their_whole_bodies() {
        let source = "impl<'a> It<'a> { fn one(&self) -> [u8; 2] { if x { y } } } \
                      trait T { fn two(f: fn(u8)); async fn three() where A: B { fn z() {} } }";
        assert_eq!(bodies(source), ["{ if x { y } }", "{ fn z() {} }"]);
    }

    #[test]
    fn brackets_in_comments_strings_and_characters_do_not_count() {
        for body in [
            "{ // }\n }",
            "{ /* } /* } */ } */ }",
            r#"{ "}\"}" }"#,
            r##"{ r#"}"}"# }"##,
            r#"{ b"}" }"#,
            "{ '}' }",
            r"{ '\'' ; b'}' }",
            "{ let it: &'a str = \"ä\"; }",
        ] {
            assert_eq!(bodies(&format!("fn it() {body} struct After {{}}")), [body], "{body}");
        }
    }

    #[test]
    fn what_cannot_be_exchanged_counts_as_code_around_functions() {
        let source = "const fn one() { 1 } macro_rules! two { () => { fn two() { 2 } } }";
        assert!(bodies(source).is_empty());
        assert!(Outline::of(source).around.contains(&"2"));
    }

    #[test]
    fn comments_and_blanks_do_not_change_what_stands_around_functions() {
        let one = Outline::of("/// Says\nstruct A ; fn it ( ) { 1 }").around;
        assert_eq!(one, Outline::of("struct A; // says\nfn it() { 2 }").around);
        assert_ne!(one, Outline::of("struct B; fn it() { 1 }").around);
    }
}
