//! How a command is typed where a message is read. Messages name commands as `kvctl COMMAND`: those
//! of this program, those of its libraries, and those that a server sends, which does not know how
//! it was reached. If other servers than the default ones were asked, the option that names them
//! belongs to the command, or it would go elsewhere; at the prompt of a shell no `kvctl` does.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use crate::quote::{quoted, quoted_at_prompt};
use crate::target::{Target, target_of};

/// How commands are typed that go where the one before them went.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Invocation {
    /// The servers that were named.
    pub(crate) endpoints: Vec<String>,
    /// The configuration that was named, quoted.
    pub(crate) config: Option<String>,
    /// The options for TLS and the login that were typed, quoted and without the password.
    pub(crate) credentials: Vec<String>,
    /// Where messages are read.
    pub(crate) typed_at: TypedAt,
}

/// Where messages are read, and commands typed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum TypedAt {
    /// On a command line.
    #[default]
    CommandLine,
    /// At the prompt of a shell of this program.
    Prompt,
}

impl Invocation {
    /// Whether messages are read at the prompt of a shell.
    pub(crate) fn is_at_prompt(&self) -> bool {
        self.typed_at == TypedAt::Prompt
    }

    /// What stands before a command that asks a cluster; nothing at a prompt.
    pub(crate) fn program(&self) -> String {
        match self.typed_at {
            TypedAt::Prompt => String::new(),
            TypedAt::CommandLine => self.program_outside(),
        }
    }

    /// The same on a command line, wherever the message is read.
    pub(crate) fn program_outside(&self) -> String {
        let program = match (&self.endpoints[..], &self.config) {
            ([], None) => "kvctl".to_owned(),
            ([], Some(config)) => format!("kvctl --config {config}"),
            (endpoints, _) => format!("kvctl -e {}", quoted(endpoints.join(","))),
        };
        self.credentials.iter().fold(program, |line, option| format!("{line} {option}"))
    }

    /// A command that asks the same cluster, as it is typed where messages are read.
    pub(crate) fn command(&self, name: &str, options: &[&str], operands: &[&[u8]]) -> String {
        let word = |bytes: &&[u8]| match self.typed_at {
            TypedAt::Prompt => quoted_at_prompt(&String::from_utf8_lossy(bytes)),
            TypedAt::CommandLine => quoted(OsStr::from_bytes(bytes)),
        };
        let options = options.iter().map(|option| (*option).to_owned());
        let words = operands.iter().map(word);
        let is_dashed = operands.iter().any(|operand| operand.starts_with(b"-"));
        let program = [self.program()].into_iter().filter(|program| !program.is_empty());
        let command = program.chain([name.to_owned()]);
        let line: Vec<String> = match is_dashed {
            true => command.chain(options).chain(["--".to_owned()]).chain(words).collect(),
            false => command.chain(words).chain(options).collect(),
        };
        line.join(" ")
    }

    /// What stands before this command, if that is not the program alone.
    fn before(&self, command: &str) -> Option<String> {
        match target_of(command)? {
            Target::Cluster => Some(self.program()),
            Target::Configuration => {
                self.config.as_ref().map(|config| format!("kvctl --config {config}"))
            }
            // They work at a prompt too.
            Target::Nothing
                if self.is_at_prompt() && !matches!(command, "completions" | "etcd") =>
            {
                Some(String::new())
            }
            Target::Nothing | Target::Prompt => None,
        }
    }

    /// The text with every command in it as it is typed here.
    pub(crate) fn typed(&self, text: &str) -> String {
        const PROGRAM: &str = "kvctl ";
        let mut typed = String::with_capacity(text.len());
        let mut rest = text;
        while let Some(at) = rest.find(PROGRAM) {
            let (before, from) = rest.split_at(at);
            let (program, behind) = from.split_at(PROGRAM.len());
            let end = behind.find(|c: char| !c.is_ascii_alphanumeric()).unwrap_or(behind.len());
            let is_word = !before.ends_with(|c: char| c.is_alphanumeric() || "-_/.".contains(c));
            let command = behind.get(..end).filter(|_| is_word).unwrap_or_default();
            typed.push_str(before);
            let is_piped =
                before.trim_end().ends_with('|') && target_of(command) == Some(Target::Cluster);
            match self.before(command) {
                // The prompt knows no pipes, so this is for a command line.
                _ if is_piped => typed.extend([&self.program_outside(), " "]),
                None => typed.push_str(program),
                Some(other) if other.is_empty() => {}
                Some(other) => typed.extend([&other, " "]),
            }
            rest = behind;
        }
        typed.push_str(rest);
        typed
    }
}

#[cfg(test)]
mod tests {
    use super::{Invocation, TypedAt};

    #[test]
    fn a_command_goes_where_the_one_before_it_went() {
        let default = Invocation::default();
        let text = "look: kvctl member list; more: kvctl help recovery";
        assert_eq!(default.typed(text), text);
        let elsewhere = Invocation {
            endpoints: vec!["h:1".to_owned(), "[::1]:2".to_owned()],
            config: Some("a.toml".to_owned()),
            ..Invocation::default()
        };
        assert_eq!(
            elsewhere.typed(text),
            "look: kvctl -e 'h:1,[::1]:2' member list; more: kvctl help recovery"
        );
        assert_eq!(elsewhere.typed("kvctl serve --id s1"), "kvctl --config a.toml serve --id s1");
        let config = Some("'my file'".to_owned());
        let configured = Invocation { config, ..Invocation::default() };
        assert_eq!(configured.typed("kvctl get a"), "kvctl --config 'my file' get a");
    }

    #[test]
    fn at_a_prompt_commands_have_no_program_in_front_if_they_work_there() {
        let prompt = Invocation { typed_at: TypedAt::Prompt, ..Invocation::default() };
        let typed = |text: &str| prompt.typed(text);
        assert_eq!(typed("kvctl get a, or kvctl help set"), "get a, or help set");
        assert_eq!(typed("kvctl recover --data d"), "kvctl recover --data d");
        assert_eq!(typed("this is a kvctl server"), "this is a kvctl server");
        assert_eq!(typed("date | kvctl set now -"), "date | kvctl set now -");
        assert_eq!(prompt.command("get", &["--stale"], &[b"a b"]), "get 'a b' --stale");
        assert_eq!(prompt.command("get", &["--stale"], &[b"-a"]), "get --stale -- -a");
    }
}
