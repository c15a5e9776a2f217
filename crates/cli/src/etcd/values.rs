//! Parses booleans, integers and durations as Go's `flag` package does.

use super::flags::Kind;

/// The value of a flag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Value {
    Bool(bool),
    /// Wide enough for Go's signed and unsigned integers.
    Integer(i128),
    Nanoseconds(i64),
    Text(String),
}

impl Value {
    /// The error says what was expected.
    pub(super) fn parse(kind: Kind, text: &str) -> Result<Value, &'static str> {
        match kind {
            Kind::Bool => boolean(text).map(Value::Bool).ok_or("true or false"),
            Kind::Integer => integer(text).map(Value::Integer).ok_or("an integer without a unit"),
            Kind::Duration => nanoseconds(text)
                .map(Value::Nanoseconds)
                .ok_or("a duration with a unit, such as 500ms, 5s or 1h30m"),
            Kind::Text => Ok(Value::Text(text.to_owned())),
        }
    }
}

fn boolean(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Some(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Some(false),
        _ => None,
    }
}

/// Splits off the sign, as 1 or -1.
fn signed(text: &str) -> (i128, &str) {
    match text.strip_prefix('-') {
        Some(rest) => (-1, rest),
        None => (1, text.strip_prefix('+').unwrap_or(text)),
    }
}

/// An integer literal of Go: it may have a base prefix and underscores, and a leading 0 is octal.
fn integer(text: &str) -> Option<i128> {
    let (sign, literal) = signed(text);
    let literal = literal.to_ascii_lowercase();
    let (radix, digits) = match literal.split_at_checked(2) {
        Some(("0x", digits)) => (16, digits),
        Some(("0o", digits)) => (8, digits),
        Some(("0b", digits)) => (2, digits),
        _ if literal.starts_with('0') => (8, literal.as_str()),
        _ => (10, literal.as_str()),
    };
    if literal.split('_').any(str::is_empty) || digits.contains('+') {
        return None;
    }
    Some(sign * i128::from(u64::from_str_radix(&digits.replace('_', ""), radix).ok()?))
}

/// A duration such as `1h30m` or `1.5s`.
pub(super) fn nanoseconds(text: &str) -> Option<i64> {
    let (sign, mut rest) = signed(text);
    if rest == "0" {
        return Some(0);
    }
    let is_number = |it: char| it.is_ascii_digit() || it == '.';
    let mut total: i128 = 0;
    loop {
        let (number, after) = rest.split_at(rest.find(|it| !is_number(it))?);
        let (unit, after) = after.split_at(after.find(is_number).unwrap_or(after.len()));
        total = total.checked_add(scaled(number, unit_nanoseconds(unit)?)?)?;
        if after.is_empty() {
            return i64::try_from(sign * total).ok();
        }
        rest = after;
    }
}

fn unit_nanoseconds(unit: &str) -> Option<i128> {
    Some(match unit {
        "ns" => 1,
        "us" | "\u{b5}s" | "\u{3bc}s" => 1_000,
        "ms" => 1_000_000,
        "s" => 1_000_000_000,
        "m" => 60_000_000_000,
        "h" => 3_600_000_000_000,
        _ => return None,
    })
}

/// Multiplies a decimal number by `unit`, and rounds down.
fn scaled(number: &str, unit: i128) -> Option<i128> {
    const FRACTION_DIGITS: usize = 18;
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if whole.is_empty() && fraction.is_empty() || fraction.contains('.') {
        return None;
    }
    let digits: i128 =
        format!("{whole}{fraction:0<FRACTION_DIGITS$.FRACTION_DIGITS$}").parse().ok()?;
    let one = 10_i128.pow(FRACTION_DIGITS as u32);
    (digits / one).checked_mul(unit)?.checked_add(digits % one * unit / one)
}
