//! What each word of a command line is, before the parser sees it. The parser takes whatever begins
//! with `-h` for a question, so `set k "-h db1 -U app"` would print the help, set nothing, and end
//! as if all were well. Here such a word is data, and a bare `-h` behind a key is refused.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;

use clap::error::{Error, ErrorKind};
use clap::{Arg, ArgAction, Command};

use super::credentials::{before_colon, without_passwords};
use super::other_stores;
use super::values::name_after_at;
use crate::output::visible;
use crate::quote::quoted;

/// The first operand of each command that works on keys.
const KEYS: [&str; 2] = ["key", "prefix"];
/// The options whose values are bytes of the store, and may look like anything.
const DATA_OPTIONS: [&str; 3] = ["prefix", "range", "if_value"];

/// What a word is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    /// The program, a command, or a part of one; or a word of another program that it runs.
    Command,
    /// An option, with its value if that is attached.
    Option,
    /// A value of the option before it.
    Value,
    /// `--`: every word behind it is an operand.
    Separator,
    /// What the command works on, such as a key.
    Operand,
}

/// A word that may be an option or data, and nothing in the line tells which.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Doubt {
    /// It asks for help, and a key stands before it.
    Help,
    /// It asks for help where an option expects a value.
    HelpAsValue,
    /// It is no option of this command.
    Unknown,
}

/// A command line, read as far as it takes to know what each word is.
#[derive(Clone)]
pub(super) struct CommandLine<'c> {
    words: Vec<(Role, OsString)>,
    /// How many of them are the program's own name.
    program: usize,
    /// The command that the words lead to, and the names on the way to it.
    command: &'c Command,
    path: Vec<&'c str>,
    /// Whether the command was typed as `put`, which is etcdctl's name for `set`.
    is_put: bool,
    /// The options that were typed, in their order.
    options: Vec<&'c Arg>,
    /// How many values the last option still takes.
    expected: usize,
    /// Whether help is asked for, beyond doubt.
    asks_for_help: bool,
    /// The first word in doubt.
    doubt: Option<(usize, Doubt)>,
    /// The first long option that the command does not have.
    unknown: Option<usize>,
}

impl<'c> CommandLine<'c> {
    /// Reads the words as `parser` would, which must be built.
    pub(super) fn read(parser: &'c Command, words: impl IntoIterator<Item = OsString>) -> Self {
        let program = usize::from(!parser.is_no_binary_name_set());
        let mut line = CommandLine {
            words: Vec::new(),
            program,
            command: parser,
            path: Vec::new(),
            is_put: false,
            options: Vec::new(),
            expected: 0,
            asks_for_help: false,
            doubt: None,
            unknown: None,
        };
        let mut is_separated = false;
        for (at, word) in words.into_iter().enumerate() {
            let role = match word.as_bytes() {
                _ if at < program => Role::Command,
                _ if is_separated && line.runs_a_program() => Role::Command,
                _ if is_separated => Role::Operand,
                b"--" => {
                    is_separated = true;
                    Role::Separator
                }
                bytes if is_option(bytes) => {
                    line.option(bytes);
                    Role::Option
                }
                _ if line.expected > 0 => {
                    line.expected -= 1;
                    Role::Value
                }
                _ => line.command_or_operand(&word),
            };
            line.words.push((role, word));
        }
        line
    }

    fn command_or_operand(&mut self, word: &OsStr) -> Role {
        match self.command.find_subcommand(word).filter(|_| !self.has_operand()) {
            Some(part) => {
                self.command = part;
                self.is_put = word == "put";
                self.path.push(part.get_name());
                Role::Command
            }
            None => Role::Operand,
        }
    }

    /// Takes note of an option, or of several short ones in one word.
    fn option(&mut self, word: &[u8]) {
        let awaits_data = self.expected > 0
            && self.options.last().is_some_and(|it| DATA_OPTIONS.contains(&it.get_id().as_str()));
        let before = self.options.len();
        let is_known = match word.strip_prefix(b"--") {
            Some(long) => {
                self.long_option(long);
                true
            }
            None => self.short_options(word.get(1..).unwrap_or_default()),
        };
        let asks = |it: &&Arg| {
            matches!(it.get_action(), ArgAction::Help | ArgAction::HelpShort | ArgAction::HelpLong)
        };
        let doubt = match self.options.iter().skip(before).any(asks) {
            true if awaits_data => Doubt::HelpAsValue,
            true if self.works_on_keys() && self.has_operand() => Doubt::Help,
            true => {
                self.asks_for_help = true;
                return;
            }
            false if !is_known && awaits_data => Doubt::HelpAsValue,
            false if !is_known && self.works_on_keys() => Doubt::Unknown,
            false => return,
        };
        self.doubt.get_or_insert((self.words.len(), doubt));
    }

    /// One that the command does not have is left to the parser, which knows others like it.
    fn long_option(&mut self, word: &[u8]) {
        let name = word.split(|byte| *byte == b'=').next().unwrap_or_default();
        let is_meant = |it: &&Arg| it.get_long().map(str::as_bytes) == Some(name);
        let found = self.command.get_arguments().find(is_meant);
        let is_attached = name.len() < word.len();
        self.expected = found.filter(|_| !is_attached).map_or(0, values_of);
        self.options.extend(found);
        if found.is_none() {
            self.unknown.get_or_insert(self.words.len());
        }
    }

    /// Whether all letters are options, up to one that takes the rest for its value.
    fn short_options(&mut self, letters: &[u8]) -> bool {
        self.expected = 0;
        for (at, letter) in letters.iter().enumerate() {
            let is_meant = |it: &&Arg| it.get_short() == Some(char::from(*letter));
            let Some(found) = self.command.get_arguments().find(is_meant) else {
                return false;
            };
            self.options.push(found);
            let values = values_of(found);
            if values > 0 {
                self.expected = if at + 1 == letters.len() { values } else { 0 };
                return true;
            }
        }
        true
    }

    /// Whether the words behind `--` are another program and its arguments.
    fn runs_a_program(&self) -> bool {
        self.command.get_positionals().any(Arg::is_last_set)
    }

    fn has_operand(&self) -> bool {
        self.words.iter().any(|(role, _)| *role == Role::Operand)
    }

    /// Whether the first operand is a key, or the beginning of keys.
    fn works_on_keys(&self) -> bool {
        let first = self.command.get_positionals().next();
        first.is_some_and(|it| KEYS.contains(&it.get_id().as_str()))
    }

    /// Whether help is asked for, beyond doubt.
    pub(super) fn asks_for_help(&self) -> bool {
        self.asks_for_help
    }

    /// Whether the last operand is text even if it starts with `@`. A script can then pass a value
    /// without sending one of its files.
    pub(super) fn allows_at_sign(&self) -> bool {
        let mut from_separator = self.words.iter().skip_while(|(role, _)| *role != Role::Separator);
        self.is_put || from_separator.nth(1).is_some()
    }

    /// The command, as the help calls it: `wal verify` is two words.
    pub(super) fn path(&self) -> &[&'c str] {
        &self.path
    }

    /// Whether the command has a part of this name.
    pub(super) fn has_part(&self, name: &str) -> bool {
        self.command.find_subcommand(name).is_some()
    }

    /// All arguments of the command.
    pub(super) fn arguments(&self) -> impl Iterator<Item = &'c Arg> {
        self.command.get_arguments()
    }

    /// Whether an option was typed.
    pub(super) fn has_option(&self, id: &str) -> bool {
        self.options.iter().any(|option| option.get_id() == id)
    }

    /// Where the operands stand among the words.
    pub(super) fn operands(&self) -> Vec<usize> {
        let roles = self.words.iter().enumerate();
        roles.filter(|(_, (role, _))| *role == Role::Operand).map(|(at, _)| at).collect()
    }

    /// All words, as they were typed.
    pub(super) fn words(&self) -> impl Iterator<Item = &OsString> {
        self.words.iter().map(|(_, word)| word)
    }

    /// The words without those that may be passwords, including misplaced ones.
    pub(super) fn without_passwords(&self) -> Vec<OsString> {
        let operands_max = match self.path[..] {
            ["user"] | ["user", "add" | "passwd"] => 1,
            ["auth", "reset-root"] => 0,
            _ => return without_passwords(self.words().cloned()),
        };
        let operands = self.operands();
        let words = self.words().enumerate().filter_map(|(at, word)| {
            match operands.iter().position(|operand| *operand == at) {
                None => Some(word.clone()),
                Some(nth) => (nth < operands_max).then(|| before_colon(word.clone())),
            }
        });
        without_passwords(words)
    }

    /// Whether a bound of `--range` begins with a dash. The parser must be told that it may.
    pub(super) fn has_dashed_bound(&self) -> bool {
        let mut is_bound = false;
        self.words.iter().any(|(role, word)| {
            is_bound = match role {
                Role::Option => word == "--range",
                Role::Value => is_bound,
                Role::Command | Role::Separator | Role::Operand => false,
            };
            is_bound && *role == Role::Value && is_dashed(word)
        })
    }

    /// What to say of an option that the command does not have, nor any like it.
    pub(super) fn tip_on_unknown(&self) -> Option<String> {
        let at = self.unknown.filter(|_| self.works_on_keys() && !self.runs_a_program())?;
        if self.path == ["show"] && self.words.get(at).is_some_and(|(_, it)| it == "--prefix") {
            return Some("give the prefix as an argument: kvctl show PREFIX".to_owned());
        }
        Some(format!("to use it as a key or value, put -- before it{}", self.with_operand(at)))
    }

    /// What to say if more words follow a key than its value.
    pub(super) fn tip_on_surplus(&self) -> Option<String> {
        if self.runs_a_program() {
            return Some("specify one key, and put the command to run after --".to_owned());
        }
        if self.path == ["txn"] {
            return Some(
                "specify one file, or use: kvctl txn --text 'set a 1; set b 2'".to_owned(),
            );
        }
        let operands = self.operands();
        let [_, value, surplus @ ..] = &operands[..] else { return None };
        if self.path != ["set"] {
            return None;
        }
        let first = surplus.first().and_then(|at| self.words.get(*at));
        if let Some(hint) = first.and_then(|(_, word)| other_stores::condition(word.to_str()?)) {
            return Some(hint.to_owned());
        }
        let words = |places: &[usize]| {
            let words = self.words.iter().enumerate().filter(|(at, _)| places.contains(at));
            words.map(|(_, (_, word))| word.clone()).collect::<Vec<_>>()
        };
        let whole = words(operands.get(1..)?).join(OsStr::new(" "));
        let places = (self.program..self.words.len()).filter(|at| !surplus.contains(at));
        let line = places.filter_map(|at| match at == *value {
            true => Some(quoted(&whole)),
            false => self.words.get(at).map(|(_, word)| quoted(word)),
        });
        Some(format!("quote a value that contains spaces: {}", as_command(line)))
    }

    /// What to say if the line lacks something: a word that was taken for options may have been it.
    pub(super) fn tip(&self) -> Option<String> {
        let key = self.operands().first().copied().filter(|_| self.works_on_keys())?;
        let is_short = |word: &OsStr| is_dashed(word) && !word.as_bytes().starts_with(b"--");
        let wanted = self.command.get_positionals().filter(|it| !it.is_last_set());
        if self.operands().len() >= wanted.count() {
            return None;
        }
        let has_value = |at: usize| self.words.get(at + 1).is_some_and(|it| it.0 == Role::Value);
        let (at, _) = self.words.iter().enumerate().skip(key).find(|(at, (role, word))| {
            *role == Role::Option && is_short(word) && !has_value(*at)
        })?;
        Some(format!("put -- before a value that starts with -{}", self.with_operand(at)))
    }

    /// The words in an order in which the parser takes data for data.
    ///
    /// # Errors
    /// A word may be data or an option, and nothing tells which.
    pub(super) fn into_words(mut self) -> Result<Vec<OsString>, Error> {
        if let Some((at, doubt)) = self.doubt {
            return Err(self.ambiguous(at, doubt));
        }
        if self.names_host_by_h() {
            let text = "`-h` means --help and does not take a host; to select a server, use \
                        -e HOST:PORT\n\nFor help: kvctl --help\n";
            return Err(Error::raw(ErrorKind::UnknownArgument, text).with_cmd(self.command));
        }
        if self.has_file_before_key() {
            let text = "--file must stand directly before the path, which is the last operand: \
                        kvctl set KEY --file PATH\n";
            return Err(Error::raw(ErrorKind::ArgumentConflict, text).with_cmd(self.command));
        }
        if !self.asks_for_help {
            self.give_prefix_its_value();
            self.attach_dashed_values();
            let is_moved =
                |(role, word): &(Role, OsString)| *role == Role::Operand && is_dashed(word);
            if let Some(at) = self.words.iter().position(is_moved) {
                return Ok(self.separated(at));
            }
        }
        Ok(self.words.into_iter().map(|(_, word)| word).collect())
    }

    /// Whether the switch `--file` looks as if an operand other than the path were its value.
    fn has_file_before_key(&self) -> bool {
        let switch = (Role::Option, "--file".into());
        let is_switch = |at: &usize| self.words.get(at - 1) == Some(&switch);
        matches!(self.path[..], ["set" | "cas"])
            && self.operands().iter().rev().skip(1).any(is_switch)
    }

    /// Whether `-h` stands before a word that is no command. Clients of other stores name their
    /// host so, and a script would take the help for a success.
    fn names_host_by_h(&self) -> bool {
        let is_h = |(role, word): &(Role, OsString)| *role == Role::Option && word == "-h";
        let mut words = self.words.iter().skip_while(|word| !is_h(word));
        let (_, next) = (words.next(), words.next());
        self.path.is_empty() && next.is_some_and(|(role, _)| *role == Role::Operand)
    }

    /// The words with `--` before the one at `at` and all operands that follow it.
    fn separated(&self, at: usize) -> Vec<OsString> {
        let is_moved =
            |place: usize, role: Role| place == at || (role == Role::Operand && place > at);
        let (mut line, mut moved) = (Vec::new(), vec!["--".into()]);
        for (place, (role, word)) in self.words.iter().enumerate() {
            match role {
                _ if is_moved(place, *role) => moved.push(word.clone()),
                Role::Separator => {}
                _ => line.push(word.clone()),
            }
        }
        line.append(&mut moved);
        line
    }

    /// `get app/ --prefix`, as other stores have it, is `get --prefix=app/`.
    fn give_prefix_its_value(&mut self) {
        let operands = self.operands();
        let expected = self.command.get_positionals().filter(|it| !it.is_last_set());
        let are_all = operands.len() == expected.count();
        let Some(&operand) = operands.last().filter(|_| are_all) else { return };
        let is_prefix =
            |(role, word): &(Role, OsString)| *role == Role::Option && word == "--prefix";
        let Some(at) = self.words.iter().position(is_prefix) else { return };
        let has_value = self.words.get(at + 1).is_some_and(|(role, _)| *role == Role::Value);
        if has_value || !self.has_option("prefix") {
            return;
        }
        let value = self.words.get(operand).map(|(_, word)| word.clone()).unwrap_or_default();
        if let Some((_, option)) = self.words.get_mut(at) {
            option.push("=");
            option.push(value);
        }
        self.words.remove(operand);
    }

    /// Writes `--if-value "-h x"` as `--if-value="-h x"`.
    fn attach_dashed_values(&mut self) {
        let mut words: Vec<(Role, OsString)> = Vec::with_capacity(self.words.len());
        for (role, word) in self.words.drain(..) {
            match words.last_mut() {
                Some((Role::Option, option))
                    if role == Role::Value && is_dashed(&word) && option != "--range" =>
                {
                    option.push("=");
                    option.push(word);
                }
                _ => words.push((role, word)),
            }
        }
        self.words = words;
    }

    fn ambiguous(&self, at: usize, doubt: Doubt) -> Error {
        let word = |at: usize| self.words.get(at).map(|(_, word)| word.as_os_str());
        let (word, before) = (word(at).unwrap_or_default(), at.checked_sub(1).and_then(word));
        let shown = visible(word.as_bytes());
        let option = before.and_then(OsStr::to_str).unwrap_or_default();
        let behind = || format!("put -- before it{}", self.with_operand(at));
        let text = match doubt {
            Doubt::Help => {
                format!("`{shown}` after a key is ambiguous; to use it as a value, {}", behind())
            }
            Doubt::Unknown => match other_stores::option(&self.path, &shown) {
                Some(hint) => format!("unknown option `{shown}`; {hint}"),
                None if self.runs_a_program() => {
                    format!("unknown option `{shown}`; put the command to run after --")
                }
                None => {
                    format!("unknown option `{shown}`; to use it as a key or value, {}", behind())
                }
            },
            Doubt::HelpAsValue if option.starts_with("--") && option != "--range" => {
                format!(
                    "{option} requires a value; to use `{shown}` as the value, write {option}={}",
                    quoted(word)
                )
            }
            Doubt::HelpAsValue => format!("expected a value, but found the option `{shown}`"),
        };
        let help = format!(
            "{text}\n\nFor the options of this command: kvctl help {}\n",
            self.path.join(" ")
        );
        Error::raw(ErrorKind::UnknownArgument, help).with_cmd(self.command)
    }

    /// `: ` and the line as it is typed if the word at `at` is an operand; nothing if there would
    /// be more of them than the command takes, or if `--` would make a later `@NAME` valid.
    fn with_operand(&self, at: usize) -> String {
        let operands = self.command.get_positionals().count();
        let mut later = self.words().skip(at + 1);
        let words = match self.operands().len() < operands {
            true if later.any(|it| it == "-" || name_after_at(it.as_bytes()).is_some()) => {
                return String::new();
            }
            true => self.separated(at),
            // It takes the place of the only one.
            false if operands == 1 => {
                let word = self.words.get(at).map(|(_, word)| word.clone()).unwrap_or_default();
                let program = std::iter::repeat_n("kvctl".into(), self.program);
                let path = self.path.iter().map(Into::into);
                program.chain(path).chain(["--".into(), word]).collect()
            }
            false => return String::new(),
        };
        format!(": {}", as_command(words.iter().skip(self.program).map(quoted)))
    }
}

/// Words that are quoted already, behind the name of the program.
fn as_command(words: impl Iterator<Item = String>) -> String {
    ["kvctl".to_owned()].into_iter().chain(words).collect::<Vec<_>>().join(" ")
}

/// Whether the parser is to take a word for an option. `-` alone is a value, `-5 C` is data, and so
/// is what begins with `-h` and goes on: nothing can follow a question. No option has a space in
/// its name, so `--timeout 30 -v` in one word is data too.
fn is_option(word: &[u8]) -> bool {
    match word {
        [b'-', b'-', name @ ..]
            if name.iter().take_while(|it| **it != b'=').any(u8::is_ascii_whitespace) =>
        {
            false
        }
        [b'-', b'h', _, ..] => false,
        [b'-', next, ..] => !next.is_ascii_digit() && *next != b'.',
        _ => false,
    }
}

fn is_dashed(word: &OsStr) -> bool {
    word.len() > 1 && word.as_bytes().starts_with(b"-")
}

fn values_of(argument: &Arg) -> usize {
    match argument.get_action().takes_values() {
        true => argument.get_num_args().map_or(1, |range| range.min_values()),
        false => 0,
    }
}
