//! Checks the README and the pages in `docs/`: their commands work, and their reference tables
//! agree with the code. [`verify::transcript`] describes how to write an example.
//! The procedures of `docs/operating/OPERATIONS.md` are run by
//! `tests/servers/operations/runbook.rs`.

mod reference;
mod session;
mod tutorial;

use tidy::Page;

#[test]
fn the_commands_in_the_readme_work() {
    session::run(&Page::read("README.md"));
}

#[test]
fn the_commands_in_the_user_guide_work() {
    session::run(&Page::read("docs/using/GUIDE.md"));
}

#[test]
fn the_readme_has_fewer_than_150_lines() {
    let lines = Page::read("README.md").text.lines().count();
    assert!(lines < 150, "README.md has {lines} lines; move details to docs/");
}

#[test]
fn the_rust_program_in_the_readme_is_the_flags_example() {
    let example = Page::read("crates/kvstore/examples/flags.rs").text;
    let (_, program) = example.split_once("\n\n").unwrap();
    let blocks = Page::read("README.md").blocks();
    assert_eq!(blocks.iter().find(|block| block.language == "rust").unwrap().text, program);
}

#[test]
fn common_search_terms_appear_in_a_heading_or_table() {
    let pages = [
        "docs/using/GUIDE.md",
        "docs/operating/OPERATIONS.md",
        "docs/reference/CONFIGURATION.md",
        "docs/reference/LIMITS.md",
    ];
    let text = pages.map(|path| Page::read(path).prose().join("\n").to_lowercase()).join("\n");
    for term in ["backup", "upgrade", "retry", "timeout", "quota", "compaction"] {
        let is_found = text.lines().any(|it| it.starts_with(['#', '|']) && it.contains(term));
        assert!(is_found, "no heading or table row contains `{term}`");
    }
}
