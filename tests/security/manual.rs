//! Runs the examples of `docs/operating/SECURITY.md` on a site. They are written as those of the
//! other pages; see `tests/servers/manual/session.rs`.

use crate::network::Network;
use crate::site::Site;
use tidy::{Block, Page};
use verify::cluster::TEST_ELECTION;

/// Printed after each command that succeeds.
const SEPARATOR: &str = "<<<end of command>>>";

pub(crate) fn page() -> Page {
    Page::read("docs/operating/SECURITY.md")
}

/// The code blocks between a heading and the next one.
pub(crate) fn blocks(title: &str) -> Vec<Block> {
    let page = page();
    let prose = page.prose();
    let is_inside = |block: &Block| {
        let heading = prose[..block.line].iter().rfind(|line| line.starts_with('#'));
        heading.is_some_and(|it| it.trim_start_matches('#').trim() == title)
    };
    let blocks: Vec<Block> = page.blocks().into_iter().filter(is_inside).collect();
    assert!(!blocks.is_empty(), "{} has no examples under `{title}`", page.path);
    blocks
}

/// Runs the commands of one section.
pub(crate) fn follow(site: &Site, title: &str) {
    run(site, &blocks(title));
}

/// A site on loopback whose machines have the manual's configuration and certificates.
pub(crate) fn site_with_certificates() -> Site {
    let site = Site::new(Network::loopback());
    follow(&site, "Create the certificates");
    site
}

/// The running cluster at the end of the manual's setup.
pub(crate) fn secured_site() -> Site {
    let mut site = site_with_certificates();
    site.reconfigure("[tls]\n", &format!("[raft]\n{TEST_ELECTION}\n[tls]\n"));
    site.start_all();
    site.ok("kvctl set app/port 8081");
    follow(&site, "Enable auth");
    follow(&site, "Add a read-only user");
    site
}

/// Runs the commands in one shell, and compares their output with the page.
pub(crate) fn run(site: &Site, blocks: &[Block]) {
    let steps = steps(blocks);
    let script = steps
        .iter()
        .map(|(command, _)| format!("{command}\n[ $? = 0 ] || exit 1\necho '{SEPARATOR}'\n"));
    let run = site.sh(&script.collect::<String>());
    let outputs: Vec<&str> = run.stdout.split(SEPARATOR).map(str::trim).collect();
    for (at, ((command, shown), output)) in steps.iter().zip(&outputs).enumerate() {
        assert!(at + 1 < outputs.len(), "`{command}` failed:\n{output}\n{}", run.stderr);
        assert!(matches(shown.trim(), output), "`{command}` printed\n{output}\nand not\n{shown}");
    }
}

/// Each command with its output.
fn steps(blocks: &[Block]) -> Vec<(String, String)> {
    let mut steps: Vec<(String, String)> = Vec::new();
    for block in blocks.iter().filter(|block| !block.marker.starts_with("not run: ")) {
        if let Some(name) = block.marker.strip_prefix("file: ") {
            steps.push((format!("cat > {name} <<'END'\n{}END", block.text), String::new()));
        } else if !["toml", "rust"].contains(&block.language.as_str()) {
            assert!(block.text.starts_with("$ "), "line {}: untested block", block.line);
            for line in block.text.lines() {
                match line.strip_prefix("$ ") {
                    Some(command) => steps.push((command.to_owned(), String::new())),
                    None => steps.last_mut().unwrap().1.extend([line, "\n"]),
                }
            }
        }
    }
    steps
}

/// Whether `output` equals `shown`, in which `...` matches any text.
fn matches(shown: &str, output: &str) -> bool {
    let Some((first, rest)) = shown.split_once("...") else { return shown == output };
    output.strip_prefix(first).is_some_and(|output| {
        (0..=output.len()).filter_map(|at| output.get(at..)).any(|tail| matches(rest, tail))
    })
}
