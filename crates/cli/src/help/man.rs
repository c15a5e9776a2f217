//! `kvctl man`: man pages from the same definitions as `--help`.

use std::fs;
use std::io::{self, Write};
use std::path::Path;

use clap::Command;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, roman};

use crate::args;
use crate::exit::Exit;
use crate::failure::Failure;

/// Writes a page for `kvctl` and for each of its commands. Existing pages are replaced.
pub(crate) fn write_pages(directory: &Path) -> Result<(), Failure> {
    fs::create_dir_all(directory).map_err(|error| Failure::file("create", directory, &error))?;
    let mut root = args::command();
    root.build();
    write_tree(&root, directory)
}

fn write_tree(command: &Command, directory: &Path) -> Result<(), Failure> {
    let name = command.get_display_name().unwrap_or(command.get_name());
    let path = directory.join(format!("{name}.1"));
    let written = page(command, name).and_then(|page| fs::write(&path, page));
    written.map_err(|error| Failure::file("write", &path, &error))?;
    let mut visible = command.get_subcommands().filter(|part| !part.is_hide_set());
    visible.try_for_each(|part| write_tree(part, directory))
}

fn page(command: &Command, name: &str) -> io::Result<Vec<u8>> {
    let is_root = name == "kvctl";
    // Only kvctl(1) lists the global options, which would otherwise fill most of every page.
    let shown = command.clone().mut_args(|argument| match argument.is_global_set() && !is_root {
        true => argument.hide(true),
        false => argument,
    });
    // The pages have no date, so that builds are reproducible. An empty argument must be quoted.
    let man = Man::new(shown.after_help(None::<&'static str>))
        .title(name.to_uppercase())
        .date("\"\"")
        .source(concat!("kvctl ", env!("CARGO_PKG_VERSION")))
        .manual("kvctl manual");
    let (mut page, mut roff) = (Vec::new(), Roff::new());
    man.render(&mut page)?;
    if let Some(help) = command.get_after_help() {
        examples(&mut roff, &help.to_string());
    }
    if is_root {
        roff.control("SH", ["EXIT STATUS"]);
        for exit in Exit::ALL {
            roff.control("TP", []).text([roman(exit.code().to_string())]);
            roff.text([roman(exit.meaning())]);
        }
    }
    roff.control("SH", ["SEE ALSO"]).text([roman(match is_root {
        true => "Run `kvctl help topics` to list the guides.",
        false => "kvctl(1) describes the global options and the exit codes.",
    })]);
    page.write_all(roff.to_roff().as_bytes())?;
    Ok(page)
}

/// Renders the text that follows the options in `--help`. Its indented lines are commands or
/// tables, which must not be refilled.
fn examples(roff: &mut Roff, help: &str) {
    roff.control("SH", ["EXAMPLES"]);
    let is_code = |line: &str| line.starts_with("  ");
    for paragraph in help.split("\n\n") {
        let lines = paragraph.lines().filter(|line| !matches!(*line, "Example:" | "Examples:"));
        for block in lines.collect::<Vec<_>>().chunk_by(|a, b| is_code(a) == is_code(b)) {
            let is_verbatim = block.iter().all(|line| is_code(line));
            roff.control("PP", []);
            if is_verbatim {
                roff.control("nf", []);
            }
            for line in block {
                roff.text([roman(*line)]);
            }
            if is_verbatim {
                roff.control("fi", []);
            }
        }
    }
}
