//! The line that asked for a command, to be typed once more to retry a write whose outcome is
//! unknown.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;

use kvstore::Fence;

use crate::args;
use crate::invocation::Invocation;
use crate::quote::{quoted, quoted_at_prompt};

/// The longest value that a message repeats.
const VALUE_BYTES_MAX: usize = 1000;

/// The words of a command, without the program's name.
#[derive(Clone)]
pub(crate) struct TypedCommand {
    words: Vec<OsString>,
    /// What stands before them.
    program: String,
    /// What would stand before them on a command line.
    program_outside: String,
}

impl TypedCommand {
    /// The line that this process was started with.
    pub(crate) fn of_process() -> TypedCommand {
        let program = "kvctl".to_owned();
        let words = args::without_passwords(std::env::args_os().skip(1));
        TypedCommand { words, program_outside: program.clone(), program }
    }

    /// A line of a shell.
    pub(crate) fn of_shell(invocation: &Invocation, words: &[String]) -> TypedCommand {
        let words = words.iter().map(OsString::from).collect();
        let program = invocation.program();
        TypedCommand { words, program, program_outside: invocation.program_outside() }
    }

    /// The words as they are typed where the line came from.
    pub(super) fn typed(&self) -> Vec<String> {
        let at_prompt = |word: &OsString| quoted_at_prompt(&word.to_string_lossy());
        match self.program.is_empty() {
            true => self.words.iter().map(at_prompt).collect(),
            false => {
                [self.program.clone()].into_iter().chain(self.words.iter().map(quoted)).collect()
            }
        }
    }

    /// The same command for a command line.
    pub(super) fn outside(&self) -> TypedCommand {
        TypedCommand { program: self.program_outside.clone(), ..self.clone() }
    }

    /// The same command with these fences as options.
    pub(super) fn with_fences(&self, fences: &[Fence]) -> TypedCommand {
        let mut line = self.clone();
        let end = line.words.iter().position(|word| word == "--").unwrap_or(line.words.len());
        line.words.splice(end..end, fences.iter().map(|fence| format!("--fence={fence}").into()));
        line
    }

    /// The same command with these words in the place of its operands.
    pub(super) fn with_operands(&self, others: &[impl AsRef<OsStr>]) -> TypedCommand {
        let operands = args::operands(&self.words);
        let words = self.words.iter().enumerate();
        let kept = words.filter(|(at, word)| !operands.contains(at) && *word != "--");
        let words = kept.map(|(_, word)| word.clone()).chain(others.iter().map(OsString::from));
        TypedCommand { words: words.collect(), ..self.clone() }
    }

    /// The same command, typed on a command line that gives it its value on standard input; `None`
    /// if the value is empty or too long for that, or no shell can write it.
    pub(super) fn with_piped(&self, value: &[u8]) -> Option<Vec<String>> {
        if value.is_empty() || value.len() > VALUE_BYTES_MAX || value.contains(&0) {
            return None;
        }
        let program =
            format!("printf %s {} | {}", quoted(OsStr::from_bytes(value)), self.program_outside);
        let mut words: Vec<String> = self.words.iter().map(quoted).collect();
        // The value is the last of the operands.
        let last = args::operands(&self.words).last().copied()?;
        let is_file = words.iter().take_while(|it| *it != "--").any(|it| it == "--file");
        *words.get_mut(last)? = if is_file { "/dev/stdin" } else { "-" }.to_owned();
        Some([program].into_iter().chain(words).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::TypedCommand;
    use crate::invocation::Invocation;

    fn line(words: &[&str]) -> TypedCommand {
        let words: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
        TypedCommand::of_shell(&Invocation::default(), &words)
    }

    #[test]
    fn only_the_value_comes_from_standard_input() {
        let typed = line(&["set", "@b", "@b", "--if-value", "@b"]);
        let piped = typed.with_piped(b"@b").unwrap().join(" ");
        assert_eq!(piped, "printf %s @b | kvctl set @b - --if-value @b");
        assert_eq!(typed.typed().join(" "), "kvctl set @b @b --if-value @b");
        assert!(typed.with_piped(b"\0").is_none() && typed.with_piped(&[b'x'; 1001]).is_none());
    }
}
