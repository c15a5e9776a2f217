//! The text form of a transaction:
//!
//! ```text
//! transaction = [["if" comparison {"and" comparison}] "then"] operations ["else" operations]
//! comparison  = field "(" keys ")" ("=" | "!=" | "<" | ">") word
//! ```
//!
//! An operation ends at a line break, at `;` or at `else`. Elsewhere a line break is a blank.

use kvstore::Revision;
use kvstore::store::txn::{Branch, Comparison, Operand};

use super::builder::{self, Builder, Mistake};
use super::operation::{self, Arguments};
use super::scanner::{Scanner, WORDS_MAX, Word};

const SEPARATORS: &str = "\n;";
const ETCDCTL: &str = "hint: unlike etcdctl, kvctl uses keywords instead of blank lines: if \
    COMPARISON and COMPARISON then OPERATIONS else OPERATIONS";

/// Reads the right side of a comparison.
type OperandParser = fn(Word<'_>) -> Result<Operand, Mistake>;

pub(super) fn parse(text: &str, may_read_files: bool) -> Result<Builder, Mistake> {
    let (mut scanner, mut builder) = (Scanner::new(text), Builder::default());
    scanner.skip(SEPARATORS);
    if scanner.keyword(&["if"]).is_some() {
        conditions(&mut scanner, &mut builder)?;
    } else if scanner.keyword(&["then"]).is_none() {
        refuse_etcdctl(text, scanner)?;
    }
    let mut branch = Branch::Then;
    loop {
        scanner.skip(SEPARATORS);
        let Some(name) = scanner.word("")? else { return Ok(builder) };
        if branch == Branch::Then && name.is_one_of(&["else"]) {
            branch = Branch::Else;
            continue;
        }
        let operation = operation::parse(&name, &mut scanner, &mut builder, may_read_files)?;
        builder.push(name.offset, branch, operation)?;
    }
}

/// etcdctl reads comparisons, a blank line, one branch, a blank line and the other branch. Without
/// comparisons that would pass here, and both branches would run.
fn refuse_etcdctl(text: &str, start: Scanner<'_>) -> Result<(), Mistake> {
    if { start }.word("(")?.is_some_and(|name| operand_parser(&name).is_some()) {
        return Err(start.mistake(format!("`if` is missing before the comparison\n{ETCDCTL}")));
    }
    if text.starts_with('\n') && text.trim().lines().any(|line| line.trim().is_empty()) {
        return Err(start.mistake(format!(
            "blank lines do not separate branches; to run all of these operations, write `then` \
             before the first one\n{ETCDCTL}"
        )));
    }
    Ok(())
}

/// Reads from behind `if` to behind `then`.
fn conditions(scanner: &mut Scanner<'_>, builder: &mut Builder) -> Result<(), Mistake> {
    loop {
        scanner.skip("\n");
        let offset = scanner.offset();
        let comparison = comparison(scanner, builder)?;
        builder.compare(offset, comparison)?;
        scanner.skip(SEPARATORS);
        if scanner.keyword(&["then"]).is_some() {
            return Ok(());
        }
        if let Some(or) = scanner.keyword(&["or", "||"]) {
            return Err(or.mistake(
                "is not supported: all comparisons must be true\nhint: use two transactions, or \
                 negate the comparisons, join them with `and` and swap the branches",
            ));
        }
        if scanner.keyword(&["and", "&&"]).is_none() {
            let text =
                "expected `and` or `then`\nhint: quote a value that contains spaces or parentheses";
            return Err(scanner.mistake(text));
        }
    }
}

fn comparison(scanner: &mut Scanner<'_>, builder: &mut Builder) -> Result<Comparison, Mistake> {
    let expected = scanner.mistake(
        "expected a comparison such as value(KEY) = VALUE\nhint: compare value, version, \
         create_revision, mod_revision or lease; to test that a key exists, use version(KEY) > 0",
    );
    let Some(name) = scanner.word("(")? else { return Err(expected) };
    scanner.skip("");
    let parse_operand = operand_parser(&name).filter(|_| scanner.accept("(")).ok_or(expected)?;
    let mut words = Vec::new();
    scanner.skip("\n");
    while words.len() < WORDS_MAX
        && let Some(word) = scanner.word("()")?
    {
        builder.check_quoting(&word);
        words.push(word);
        scanner.skip("\n");
    }
    if !scanner.accept(")") {
        return Err(name.mistake("has no closing `)`\nhint: quote a key that contains ( ) ; or #"));
    }
    let keys = Arguments::read(words, operation::SELECTION)?.take_keys(&name)?;
    scanner.skip("\n");
    let at_sign = *scanner;
    let sign = scanner.take_while(|it| "=!<>~≤≥≠".contains(it));
    let relation = builder::relation(sign).map_err(|text| at_sign.mistake(text))?;
    let missing = scanner.mistake(
        "expected a value to compare with\nhint: quote a value that is empty, is a keyword or \
         starts with #",
    );
    scanner.skip("\n");
    let word = scanner.word("()")?.filter(|it| !it.is_one_of(&["and", "&&", "then", "else"]));
    let word = word.ok_or(missing)?;
    builder.check_quoting(&word);
    Ok(Comparison { keys, relation, operand: parse_operand(word)? })
}

/// The short names are etcdctl's.
fn operand_parser(field: &Word<'_>) -> Option<OperandParser> {
    Some(match field.typed.to_ascii_lowercase().as_str() {
        "value" | "val" => |word| Ok(Operand::Value(word.into_bytes())),
        "version" | "ver" => |word| Ok(Operand::Version(word.number()?)),
        "create_revision" | "create" => {
            |word| Ok(Operand::CreateRevision(Revision(word.number()?)))
        }
        "mod_revision" | "mod" => |word| Ok(Operand::ModRevision(Revision(word.number()?))),
        "lease" => |word| {
            let id = builder::lease_id(&word.text);
            id.map(Operand::Lease).map_err(|text| Mistake::new(word.offset, text))
        },
        _ => return None,
    })
}
