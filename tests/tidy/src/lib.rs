//! The style rules that a program can check. Each rule is a function from a source file to the
//! lines that break it; `repository_tests.rs` applies them to the repository.
//! `links.rs` checks the links of the manual.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a panic is how a test fails"
)]

mod dependencies;
mod imports;
#[cfg(test)]
mod links;
mod page;
#[cfg(test)]
mod repository_tests;
mod rules;
mod scripts;
mod source;

pub use dependencies::dependencies_point_down;
pub use imports::{import_circles, module_cycles};
pub use page::{Block, Page};
pub use rules::{
    docs_on_public_items, file_length, file_opening, function_length, ignored_tests, line_length,
    no_machine_paths, no_open_ends, no_printing_libraries, no_program_name, no_shortcuts,
    one_wall_clock, pure_rooms, unsafe_code,
};
pub use scripts::{scripts_that_are_not_run, suites_that_are_not_run};
pub use source::{Source, repository, text_files};

/// A line that breaks a rule.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Violation {
    /// The file, relative to the root of the repository.
    pub file: String,
    /// The line, counted from 1.
    pub line: usize,
    /// What is wrong with it.
    pub what: String,
}

impl std::fmt::Display for Violation {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}:{}: {}", self.file, self.line, self.what)
    }
}

#[cfg(test)]
mod tests;
