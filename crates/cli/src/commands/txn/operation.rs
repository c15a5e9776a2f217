//! One operation of the text form: `get`, `set` or `del`, with the arguments of the single command.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File};
use std::io;

use bytes::Bytes;
use kvstore::Keys;
use kvstore::store::txn::TxnOperation;

use super::builder::{Builder, GetOptions, LeaseOptions, Mistake};
use super::scanner::{Scanner, WORDS_MAX, Word};
use crate::args::{FILE_OR_LITERAL, is_ambiguous, name_after_at};
use crate::commands::write::read_all;

/// Options, each with the number of its values.
type Options = &'static [(&'static str, usize)];

pub(super) const SELECTION: Options = &[("--prefix", 1), ("--range", 2)];
const SET: Options =
    &[("--literal", 0), ("--file", 0), ("--ttl", 1), ("--lease", 1), ("--keep-lease", 0)];
const GET: Options = &[
    ("--prefix", 1),
    ("--range", 2),
    ("--limit", 1),
    ("--keys-only", 0),
    ("--count", 0),
    ("--reverse", 0),
];

/// Reads the operation whose name the scanner has just passed.
pub(super) fn parse(
    name: &Word<'_>,
    scanner: &mut Scanner<'_>,
    builder: &mut Builder,
    may_read_files: bool,
) -> Result<TxnOperation, Mistake> {
    let mut arguments = |known| {
        let mut words = Vec::new();
        while words.len() < WORDS_MAX
            && { *scanner }.keyword(&["else"]).is_none()
            && let Some(word) = scanner.word("")?
        {
            builder.check_quoting(&word);
            words.push(word);
        }
        Arguments::read(words, known)
    };
    Err(name.mistake(match name.typed.to_ascii_lowercase().as_str() {
        "get" => return get(name, arguments(GET)?),
        "set" | "put" => return set(name, arguments(SET)?, may_read_files),
        "del" | "delete" => return arguments(SELECTION)?.take_keys(name).map(TxnOperation::Delete),
        "if" | "then" | "else" | "elif" => {
            "is out of place: a transaction has one `if`, one `then` and one `else`, in this order"
        }
        "fi" | "end" | "endif" | "begin" | "commit" | "kvctl" => "is not needed\nhint: remove it",
        other if other.starts_with("```") || other.starts_with("//") || other.starts_with("/*") => {
            "is not an operation\nhint: remove the line; comments start with #, and JSON allows no \
             comments"
        }
        "cas" => "is not an operation\nhint: use: if value(KEY) = OLD then set KEY NEW",
        _ => "is not an operation\nhint: use get, set or del, and quote a value that contains ;",
    }))
}

fn get(name: &Word<'_>, mut arguments: Arguments<'_>) -> Result<TxnOperation, Mistake> {
    let keys = arguments.take_keys(name)?;
    let limit = arguments.options.get("--limit").and_then(|values| values.first());
    let options = GetOptions {
        limit: limit.map(Word::number).transpose()?,
        keys_only: arguments.options.contains_key("--keys-only"),
        count: arguments.options.contains_key("--count"),
        reverse: arguments.options.contains_key("--reverse"),
    };
    options.into_operation(keys).map_err(|text| Mistake::new(name.offset, text))
}

fn set(
    name: &Word<'_>,
    mut arguments: Arguments<'_>,
    may_read_files: bool,
) -> Result<TxnOperation, Mistake> {
    let (key, value) = (arguments.operands.pop_front(), arguments.operands.pop_front());
    let Some((key, value)) = key.zip(value) else {
        return Err(name.mistake(
            "requires a key and a value on the same line\nhint: quote a key or value that is \
             empty, is `else` or starts with #",
        ));
    };
    arguments.refuse_surplus()?;
    let is_data = arguments.is_last_operand_separated || name.typed.eq_ignore_ascii_case("put");
    let value = match ["--literal", "--file"].map(|it| arguments.options.contains_key(it)) {
        [true, true] => {
            return Err(value.mistake("has both --literal and --file\nhint: remove one"));
        }
        [true, false] => value.into_bytes(),
        // A script may have put foreign data into the text.
        [false, true] if !may_read_files => {
            return Err(value
                .mistake("names a local file\nhint: to allow that, run: kvctl txn --read-files"));
        }
        [false, true] => read_file(&value.text).map_err(|error| {
            value.mistake(&format!("names a file that cannot be read: {error}"))
        })?,
        [false, false] => {
            let after_at = name_after_at(value.text.as_bytes());
            let names_file = |path| value.typed.starts_with('@') && is_ambiguous(path);
            if after_at.is_some_and(|path| !is_data || names_file(path)) {
                return Err(value.mistake(&format!("starts with @\nhint: {FILE_OR_LITERAL}")));
            }
            if value.text == "-" && !is_data {
                return Err(value.mistake(
                    "cannot read standard input in a transaction\nhint: to store a file, use \
                     --file; to store this text, add --literal",
                ));
            }
            value.into_bytes()
        }
    };
    let text_of = |option| Some(arguments.options.get(option)?.first()?.text.clone());
    let keep_lease = arguments.options.contains_key("--keep-lease");
    let options = LeaseOptions { ttl: text_of("--ttl"), lease: text_of("--lease"), keep_lease };
    let lease = options.parse().map_err(|text| Mistake::new(name.offset, text))?;
    Ok(TxnOperation::Set { key: key.into_bytes(), value, lease })
}

/// A repetition of the transaction reads the file again, which a pipe does not allow.
fn read_file(path: &str) -> io::Result<Bytes> {
    match fs::metadata(path)?.is_file() {
        true => read_all(File::open(path)?),
        false => Err(io::Error::other("not a regular file")),
    }
}

/// The words of an operation, or those between the parentheses of a comparison.
#[derive(Default)]
pub(super) struct Arguments<'a> {
    operands: VecDeque<Word<'a>>,
    /// Whether the last operand follows `--`.
    is_last_operand_separated: bool,
    options: BTreeMap<&'static str, Vec<Word<'a>>>,
}

impl<'a> Arguments<'a> {
    pub(super) fn read(words: Vec<Word<'a>>, known: Options) -> Result<Self, Mistake> {
        let (mut words, mut arguments) = (words.into_iter().peekable(), Arguments::default());
        while let Some(word) = words.next().filter(|word| word.typed != "--") {
            if !word.is_option() {
                arguments.operands.push_back(word);
                continue;
            }
            let attached = word.text.split_once('=');
            let name = attached.map_or(word.text.as_str(), |(name, _)| name);
            let found = known.iter().find(|(known, _)| *known == name);
            let &(name, count) = found.ok_or_else(|| unknown_option(&word, name, known))?;
            let attached = attached.map(|(_, value)| Word { text: value.to_owned(), ..word });
            let mut values = Vec::from_iter(attached);
            let following = std::iter::from_fn(|| words.next_if(|next| !next.is_option()));
            values.extend(following.take(count.saturating_sub(values.len())));
            // `get app/ --prefix`, as in etcdctl.
            if name == "--prefix" && values.is_empty() {
                values.extend(arguments.operands.pop_back());
            }
            if values.len() != count {
                return Err(word.mistake(match count {
                    0 => "takes no value",
                    1 => "requires a value",
                    _ => "requires two keys: FROM TO",
                }));
            }
            if arguments.options.insert(name, values).is_some() {
                return Err(word.mistake("is specified twice\nhint: remove one"));
            }
        }
        arguments.is_last_operand_separated = words.peek().is_some();
        arguments.operands.extend(words);
        Ok(arguments)
    }

    /// The keys that the operation or comparison of this name is about.
    pub(super) fn take_keys(&mut self, name: &Word<'_>) -> Result<Keys, Mistake> {
        let key = self.operands.pop_front();
        self.refuse_surplus()?;
        let values = |option: &str| self.options.get(option).map(Vec::as_slice);
        match (key, values("--prefix"), values("--range")) {
            (Some(key), None, None) => Ok(Keys::Key(key.into_bytes())),
            (None, Some([prefix]), None) => Ok(Keys::prefix(&prefix.text)),
            (None, None, Some([from, to])) => Ok(Keys::range(&from.text..&to.text)),
            _ => Err(name.mistake("requires exactly one of KEY, --prefix P or --range FROM TO")),
        }
    }

    fn refuse_surplus(&self) -> Result<(), Mistake> {
        let text = "is an unexpected argument\nhint: quote a key or value that contains spaces, \
            and separate operations with ; or a line break";
        self.operands.front().map_or(Ok(()), |word| Err(word.mistake(text)))
    }
}

fn unknown_option(word: &Word<'_>, name: &str, known: Options) -> Mistake {
    let known: Vec<&str> = known.iter().map(|(name, _)| *name).collect();
    let remedy = match name {
        "--if-absent" => "use: if version(KEY) = 0 then ...",
        "--if-rev" => "use: if mod_revision(KEY) = N then ...",
        "--if-value" => "use: if value(KEY) = VALUE then ...",
        "--fence" | "--no-fence" => "it applies to the whole transaction, so pass it to txn",
        "--rev" | "--stale" | "--cursor" => {
            "a transaction always reads the current revision; use kvctl get"
        }
        _ => &format!("quote it if it is data; valid options: {}", known.join(" ")),
    };
    word.mistake(&format!("is not a valid option here\nhint: {remedy}"))
}
