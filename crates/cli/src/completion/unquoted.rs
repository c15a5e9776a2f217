//! Bash and PowerShell insert a candidate as it is, so a key or a file named `$(command)` would run
//! that command. The other shells quote what they insert.
//!
//! Such candidates are left out. Quoting them would not be safe, because the right quotes depend on
//! those that the user has opened, which the shell does not report.

use std::ffi::OsString;
use std::io::{self, Write};
use std::path::Path;

use clap::Command;
use clap_complete::env::EnvCompleter;

/// A shell that gets only the candidates which need no quotes.
pub(super) struct Unquoted<Shell>(pub(super) Shell);

fn needs_no_quotes(word: &str) -> bool {
    // PowerShell expands `@NAME`, and bash `~USER`. A path keeps the `~/` that the user has typed.
    let word = word.strip_prefix("~/").unwrap_or(word);
    !word.starts_with(['@', '~'])
        && word.chars().all(|it| it.is_alphanumeric() || "_-./:,=+@%~".contains(it))
}

impl<Shell: EnvCompleter> EnvCompleter for Unquoted<Shell> {
    fn name(&self) -> &'static str {
        self.0.name()
    }

    fn is(&self, name: &str) -> bool {
        self.0.is(name)
    }

    fn write_registration(
        &self,
        variable: &str,
        name: &str,
        program: &str,
        completer: &str,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        self.0.write_registration(variable, name, program, completer, out)
    }

    fn write_complete(
        &self,
        command: &mut Command,
        words: Vec<OsString>,
        directory: Option<&Path>,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        let mut all = Vec::new();
        self.0.write_complete(command, words, directory, &mut all)?;
        let all = String::from_utf8_lossy(&all);
        // The script of bash chooses its separator. PowerShell's gets lines.
        let separator = std::env::var("_CLAP_IFS").unwrap_or_else(|_| "\n".to_owned());
        let is_safe = |line: &&str| {
            // PowerShell gets a description after a tab, and does not insert it.
            let described = line.split_once('\t').filter(|_| self.is("powershell"));
            needs_no_quotes(described.map_or(line, |(word, _)| word))
        };
        out.write_all(
            Vec::from_iter(all.split(&separator).filter(is_safe)).join(&separator).as_bytes(),
        )
    }
}
