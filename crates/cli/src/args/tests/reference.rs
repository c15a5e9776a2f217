//! Generates `docs/reference/CLI.md` and the table of environment variables from the clap
//! definitions.

use std::collections::BTreeSet;

use clap::{Arg, ArgAction, Command};
use tidy::Page;

use crate::args::{self, COMMAND_LINE_ONLY, GROUPS};

const INTRODUCTION: &str = "\
`kvctl COMMAND --help` prints the same help in a terminal. `kvctl help topics` lists longer guides,
such as `exit-codes`, `output` and `retries`. Each section below gives the usage, arguments and
examples of one command.";

const GLOBAL_OPTIONS: &str = "\
These options can appear before or after any command. An option overrides its environment variable,
and an empty variable is treated as unset. `-h` or `--help` prints help, and `kvctl --version`
prints the version.";

/// Renders the whole page, with the commands in the order of `kvctl help`.
fn page() -> String {
    let mut root = args::command();
    root.build();
    let mut index = "| Group | Commands |\n|---|---|".to_owned();
    let mut sections = Vec::new();
    for (group, names) in GROUPS {
        let links: Vec<_> = names.iter().map(|name| format!("[{name}](#kvctl-{name})")).collect();
        index.push_str(&format!("\n| {group} | {} |", links.join(", ")));
        for name in names {
            sections.push(section(root.find_subcommand(name).unwrap(), "##"));
        }
    }
    let unavailable = COMMAND_LINE_ONLY.map(|name| format!("`{name}`")).join(", ");
    let opening = [
        "# Command reference".to_owned(),
        format!("<!-- Generated. To update: {} -->", Page::UPDATE),
        INTRODUCTION.to_owned(),
        index,
        format!("All commands also work in `kvctl shell`, except:\n{unavailable}."),
        "## Global options".to_owned(),
        GLOBAL_OPTIONS.to_owned(),
        table(root.get_arguments().filter(|argument| argument.is_global_set())),
    ];
    opening.into_iter().chain(sections).collect::<Vec<_>>().join("\n\n") + "\n"
}

/// Renders a command, followed by its subcommands one heading level lower.
fn section(command: &Command, level: &str) -> String {
    let mut about = inline(&command.get_about().unwrap().to_string()) + ".";
    let aliases: Vec<_> = command.get_visible_aliases().map(|name| format!("`{name}`")).collect();
    if !aliases.is_empty() {
        about.push_str(&format!(" Also available as {}.", aliases.join(" or ")));
    }
    let usage = command.clone().render_usage().to_string();
    let mut blocks = vec![
        format!("{level} {}", command.get_bin_name().unwrap()),
        format!("{about}\nUsage: `{}`", usage.trim_start_matches("Usage: ")),
    ];
    let is_listed = |argument: &&Arg| {
        let is_help = matches!(argument.get_action(), ArgAction::Help);
        !argument.is_global_set() && !argument.is_hide_set() && !is_help
    };
    let mut arguments: Vec<_> = command.get_arguments().filter(is_listed).collect();
    arguments.sort_by_key(|argument| !argument.is_positional());
    if !arguments.is_empty() {
        blocks.push(table(arguments.into_iter()));
    }
    blocks.extend(command.get_after_help().map(|help| markdown(&help.to_string())));
    let subcommands = command.get_subcommands().filter(|part| part.get_name() != "help");
    blocks.extend(subcommands.map(|part| section(part, &format!("{level}#"))));
    blocks.join("\n\n")
}

fn table<'a>(arguments: impl Iterator<Item = &'a Arg>) -> String {
    let mut table = "| Argument | Description |\n|---|---|".to_owned();
    for argument in arguments {
        let short = argument.get_short().map(|letter| format!("-{letter}, ")).unwrap_or_default();
        let cells = [format!("`{short}{argument}`"), description(argument)];
        let cells = cells.map(|cell| cell.replace('|', "\\|"));
        table.push_str(&format!("\n| {} |", cells.join(" | ")));
    }
    table
}

/// Returns the help of an argument, followed by its possible values, default and variable.
fn description(argument: &Arg) -> String {
    let help = argument.get_help().unwrap_or_else(|| panic!("{argument} has no help")).to_string();
    let (help, default) = match help.split_once(" [default: ") {
        Some((help, default)) => (help, Some(inline(default.trim_end_matches(']')))),
        None => (help.as_str(), None),
    };
    let mut sentences = vec![inline(help)];
    if argument.get_action().takes_values() {
        let values = argument.get_possible_values().into_iter().map(|it| match it.get_help() {
            Some(help) => format!("`{}` ({})", it.get_name(), inline(&help.to_string())),
            None => format!("`{}`", it.get_name()),
        });
        let values: Vec<_> = values.collect();
        if !values.is_empty() {
            sentences.push(format!("Values: {}", values.join(", ")));
        }
        let value = argument.get_default_values().first();
        let default = default.or(value.map(|value| format!("`{}`", value.to_string_lossy())));
        sentences.extend(default.map(|default| format!("Default: {default}")));
    }
    let variable = argument.get_env().map(|name| name.to_string_lossy());
    sentences.extend(variable.map(|name| format!("Environment variable: `{name}`")));
    sentences.join(". ") + "."
}

/// Converts help text to Markdown. Indented lines become code blocks and the rest is prose.
fn markdown(help: &str) -> String {
    let is_code = |line: &str| line.starts_with("  ");
    let is_label = |line: &str| matches!(line, "Example:" | "Examples:");
    let mut blocks = Vec::new();
    for paragraph in help.split("\n\n") {
        let lines: Vec<_> = paragraph.lines().filter(|line| !is_label(line)).collect();
        for block in lines.chunk_by(|a, b| is_code(a) == is_code(b)) {
            let code: Option<Vec<_>> = block.iter().map(|line| line.strip_prefix("  ")).collect();
            blocks.push(match code {
                Some(code) => format!("```text\n{}\n```", code.join("\n")),
                None => inline(&block.join("\n")),
            });
        }
    }
    blocks.join("\n\n")
}

/// Formats options and variables as code, and escapes Markdown syntax outside of code spans.
fn inline(text: &str) -> String {
    let format_word = |word: &str| {
        let name = word.trim_end_matches([' ', '\n', ',', '.', ';', ':', ')']);
        match name.starts_with('-') || name.starts_with("KVCTL_") {
            true => word.replacen(name, &format!("`{name}`"), 1),
            false => word.replace('*', "\\*").replace('<', "\\<").replace('#', "\\#"),
        }
    };
    let spans = text.split('`').enumerate().map(|(index, span)| match index % 2 {
        0 => span.split_inclusive([' ', '\n']).map(format_word).collect(),
        _ => span.to_owned(),
    });
    spans.collect::<Vec<String>>().join("`")
}

#[test]
fn the_command_reference_is_up_to_date() {
    Page { path: "docs/reference/CLI.md".to_owned(), text: page() }.assert_up_to_date();
}

fn variables(command: &Command) -> BTreeSet<Vec<String>> {
    let own = command.get_arguments().filter_map(|it| {
        Some(vec![format!("`{}`", it.get_env()?.display()), format!("`--{}`", it.get_long()?)])
    });
    own.chain(command.get_subcommands().flat_map(variables)).collect()
}

#[test]
fn the_table_of_variables_is_up_to_date() {
    let mut page = Page::read("docs/reference/CONFIGURATION.md");
    let rows = Vec::from_iter(variables(&args::command()));
    page.set_table("variables", &["Variable", "Option"], &rows);
    page.assert_up_to_date();
}

#[test]
fn help_text_is_converted_to_markdown() {
    let help = "Example:\n  kvctl get a --stale\n\nUse --rev, not `-o *` or <*>.";
    let expected = "```text\nkvctl get a --stale\n```\n\nUse `--rev`, not `-o *` or \\<\\*>.";
    assert_eq!(markdown(help), expected);
}
