//! How a command fails: what is known, where, and what to do next, as text or as JSON.

use std::fmt;
use std::io;
use std::path::Path;

use serde_json::{Map, Value, json};

use crate::exit::Exit;
use crate::invocation::Invocation;
use crate::quote::quoted;

/// How much of a script's line an error repeats.
const SHOWN_LINE_BYTES_MAX: usize = 1000;

/// An error that is ready to be shown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    exit: Exit,
    /// The first line, without a full stop.
    headline: String,
    /// Further lines: what is known of each server, and what to do next.
    details: Vec<String>,
    /// The lines below them, which hold what the user typed: no command in them is rewritten.
    verbatim: Vec<String>,
    /// The id under which a write can be repeated.
    request: Option<String>,
    /// Further fields of the JSON form. Boxed, since every result has room for a failure.
    fields: Box<Map<String, Value>>,
}

impl Failure {
    /// A failure with one line.
    pub(crate) fn new(exit: Exit, headline: impl Into<String>) -> Failure {
        Failure {
            exit,
            headline: headline.into(),
            details: Vec::new(),
            verbatim: Vec::new(),
            request: None,
            fields: Box::default(),
        }
    }

    /// An exit code of which nothing is to be said.
    pub(crate) fn silent(exit: Exit) -> Failure {
        Failure::new(exit, "")
    }

    pub(crate) fn is_silent(&self) -> bool {
        self.headline.is_empty()
    }

    /// The arguments make no sense.
    pub(crate) fn usage(headline: impl Into<String>) -> Failure {
        Failure::new(Exit::Usage, headline)
    }

    /// The user or the system wanted it to end.
    pub(crate) fn interrupted() -> Failure {
        Failure::new(Exit::Interrupted, "interrupted")
    }

    /// A file or a stream could not be read or written.
    pub(crate) fn file(doing: &str, path: &Path, error: &io::Error) -> Failure {
        let path = kvstore::escape::visible(path.as_os_str().as_encoded_bytes());
        Failure::new(Exit::Unexpected, format!("cannot {doing} {path}: {error}"))
    }

    /// A failure out of an error's whole text: its first line and the lines below.
    pub(crate) fn from_text(exit: Exit, text: &str) -> Failure {
        let mut lines = text.lines();
        let mut failure = Failure::new(exit, lines.next().unwrap_or_default());
        failure.details = lines.map(|line| line.trim().to_owned()).collect();
        failure
    }

    /// The same, with another line below.
    pub(crate) fn detail(mut self, line: impl Into<String>) -> Failure {
        self.details.push(line.into());
        self
    }

    /// Adds a `hint:` line that tells the user what to do next.
    pub(crate) fn hint(self, advice: impl fmt::Display) -> Failure {
        self.detail(format!("hint: {advice}"))
    }

    /// The same, with the way back for a server that has lost history.
    pub(crate) fn way_back(self, id: &str) -> Failure {
        self.hint(format!(
            "to add {id} as a new member, move the directory away, start {id} with an empty one, \
             then run: kvctl member replace {id}"
        ))
    }

    /// Adds the way out for a damaged directory of which no other server has a copy.
    pub(crate) fn salvage_hint(self, data: &Path) -> Failure {
        self.hint(format!(
            "if there is no other server, or the quorum is permanently lost, recover from this \
             server's data: kvctl recover --data {}",
            quoted(data)
        ))
    }

    /// The same, with the id under which the write can be repeated.
    pub(crate) fn request(mut self, id: impl Into<String>) -> Failure {
        self.request = Some(id.into());
        self
    }

    /// The same, with one more field in its JSON form.
    pub(crate) fn field(mut self, name: &str, value: impl Into<Value>) -> Failure {
        self.fields.insert(name.to_owned(), value.into());
        self
    }

    /// Whether it names a write that can be repeated.
    pub(crate) fn can_be_repeated(&self) -> bool {
        self.request.is_some()
    }

    /// The same, with the line that repeats a write of unknown outcome safely. `line` are the words
    /// that asked for it, as they are typed.
    pub(crate) fn repeated_by(self, line: Vec<String>) -> Failure {
        let Some(request) = &self.request else {
            return self;
        };
        let mut options = Vec::new();
        let mut words = line.into_iter();
        let mut operands = Vec::new();
        while let Some(word) = words.next() {
            match word.as_str() {
                "--" => {
                    operands.push(word);
                    operands.extend(words.by_ref());
                }
                "--request" => drop(words.next()),
                given if given.starts_with("--request=") => {}
                _ => options.push(word),
            }
        }
        options.extend(["--request".to_owned(), request.clone()]);
        options.append(&mut operands);
        let line = options.join(" ");
        self.verbatim(format!("hint: retry safely (the write is applied at most once):  {line}"))
    }

    /// The same, with a line below that is shown as it is. For what the user typed, and for
    /// commands that are made of it.
    pub(crate) fn verbatim(mut self, line: impl Into<String>) -> Failure {
        self.verbatim.push(line.into());
        self
    }

    /// The same, with every command in it as it is typed where the failure is read.
    pub(crate) fn typed_as(mut self, invocation: &Invocation) -> Failure {
        self.headline = invocation.typed(&self.headline);
        self.details.iter_mut().for_each(|line| *line = invocation.typed(line));
        self
    }

    /// The same, with another exit code.
    pub(crate) fn with_exit(mut self, exit: Exit) -> Failure {
        self.exit = exit;
        self
    }

    /// The code that the process ends with.
    pub(crate) fn exit(&self) -> Exit {
        self.exit
    }

    /// The same failure, told to have happened in a line of a script.
    pub(crate) fn in_line(self, number: u64, line: &str) -> Failure {
        let (shown, rest) = line.split_at(line.floor_char_boundary(SHOWN_LINE_BYTES_MAX));
        let more = if rest.is_empty() { "" } else { "..." };
        self.verbatim(format!("in line {number}: {shown}{more}"))
    }

    /// All lines below the first.
    fn lines(&self) -> impl Iterator<Item = &String> {
        self.details.iter().chain(&self.verbatim)
    }

    /// For programs.
    pub(crate) fn json(&self) -> Value {
        let mut error = json!({
            "kind": self.exit.name(),
            "exit": self.exit.code(),
            "message": self.headline,
            "details": self.lines().collect::<Vec<_>>(),
        });
        if let (Some(object), Some(request)) = (error.as_object_mut(), &self.request) {
            object.insert("request".to_owned(), Value::String(request.clone()));
        }
        if let Some(object) = error.as_object_mut() {
            object.extend(Map::clone(&self.fields));
        }
        json!({ "error": error })
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.headline)?;
        for line in self.lines() {
            write!(formatter, "\n  {line}")?;
        }
        Ok(())
    }
}

impl std::error::Error for Failure {}

/// Writing an answer failed. A reader that has seen enough is not an error worth a word, but the
/// command ends all the same.
impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        if error.kind() == io::ErrorKind::BrokenPipe {
            return Failure::silent(Exit::Ok);
        }
        Failure::new(Exit::Unexpected, format!("cannot write the output: {error}"))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::Failure;
    use crate::exit::Exit;

    #[test]
    fn a_failure_is_a_headline_with_indented_lines_below() {
        let failure = Failure::new(Exit::NoLeader, "no leader: 1 of 3 servers reachable, 2 needed")
            .detail("s1 127.0.0.1:10000  connection refused")
            .detail("nothing was written");
        assert_eq!(
            failure.to_string(),
            "no leader: 1 of 3 servers reachable, 2 needed\n  \
             s1 127.0.0.1:10000  connection refused\n  \
             nothing was written"
        );
    }

    #[test]
    fn json_tells_the_kind_the_exit_code_and_the_request() {
        let failure = Failure::new(Exit::Unknown, "outcome unknown")
            .detail("repeat it safely")
            .request("5f2c:17");
        assert_eq!(
            failure.json(),
            json!({ "error": {
                "kind": "unknown",
                "exit": 8,
                "message": "outcome unknown",
                "details": ["repeat it safely"],
                "request": "5f2c:17",
            }})
        );
    }

    #[test]
    fn a_write_of_unknown_outcome_tells_the_line_that_repeats_it() {
        let told = |line: &str| {
            let words = line.split(' ').map(str::to_owned).collect();
            let failure = Failure::new(Exit::Unknown, "outcome unknown").request("5f2c:17");
            failure.repeated_by(words).to_string()
        };
        let repeat = |line: &str| {
            format!(
                "outcome unknown\n  hint: retry safely (the write is applied at most once):  {line}"
            )
        };
        let once = repeat("kvctl set a 1 --request 5f2c:17");
        assert_eq!(told("kvctl set a 1"), once);
        assert_eq!(told("kvctl set --request old a 1 --request=old"), once, "it is named once");
        let behind = repeat("kvctl set a --request 5f2c:17 -- --request");
        assert_eq!(told("kvctl set a -- --request"), behind, "data stays as it is");
        let definite = Failure::usage("no").repeated_by(vec!["kvctl".to_owned()]);
        assert_eq!(definite.to_string(), "no");
    }

    #[test]
    fn a_text_of_several_lines_becomes_headline_and_details() {
        let failure = Failure::from_text(Exit::Usage, "one\n  two\n  three");
        assert_eq!(failure, Failure::usage("one").detail("two").detail("three"));
    }
}
