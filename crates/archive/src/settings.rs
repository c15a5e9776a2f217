//! The error for an option, a variable or a file that the user must correct.

use std::path::Path;

use kvstore::config::{ConfigError, read_text};

/// A setting is missing or invalid. The texts never quote a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{problem}")]
pub struct SettingsError {
    /// What is wrong, in one line.
    pub problem: String,
    /// Further lines about the problem.
    pub details: Vec<String>,
    /// What the user can do.
    pub hints: Vec<String>,
}

impl SettingsError {
    pub(crate) fn new(problem: impl Into<String>) -> SettingsError {
        SettingsError { problem: problem.into(), details: Vec::new(), hints: Vec::new() }
    }

    pub(crate) fn detail(mut self, line: impl Into<String>) -> SettingsError {
        self.details.push(line.into());
        self
    }

    pub(crate) fn hint(mut self, advice: impl Into<String>) -> SettingsError {
        self.hints.push(advice.into());
        self
    }
}

/// Reads a file of keys or credentials. The error names the file.
pub(crate) fn read_small_file(path: &Path) -> Result<String, String> {
    read_text(path).map_err(|error| match error {
        ConfigError::Unreadable { source, .. } => {
            format!("cannot read {}: {source}", path.display())
        }
        error => error.to_string(),
    })
}
