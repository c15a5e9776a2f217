//! Turns the examples of a page into a shell script, and compares its output with the page.
//!
//! - In a `console` block, a line that starts with `$ ` is a command, and it must exit with code 0.
//!   Indented lines that follow it directly continue the command. The lines after that are its
//!   standard output. `...` matches any text, and a run of whitespace matches any other.
//! - `<!-- file: NAME -->` before a block writes the block to that file, and
//!   `<!-- append: NAME -->` appends it.
//! - `<!-- not run: REASON -->` before a block skips it.
//! - Any other block must be data or Rust, so that no command goes untested by accident.

use tidy::Block;

/// Printed after each command that succeeds.
const SEPARATOR: &str = "<<<end of command>>>";

/// The commands of some blocks of one page, with the output that the page shows.
pub struct Transcript {
    path: String,
    steps: Vec<Step>,
}

struct Step {
    line: usize,
    command: String,
    output: String,
}

impl Transcript {
    /// Parses blocks of the page at `path`. Fails for a block that would go untested.
    pub fn new(path: &str, blocks: &[Block]) -> Result<Transcript, String> {
        let mut steps: Vec<Step> = Vec::new();
        for block in blocks.iter().filter(|block| !block.marker.starts_with("not run: ")) {
            if let Some((mode @ ("file" | "append"), name)) = block.marker.split_once(": ") {
                let redirect = if mode == "file" { ">" } else { ">>" };
                let command = format!("cat {redirect} {name} <<'END'\n{}END", block.text);
                steps.push(Step { line: block.line, command, output: String::new() });
            } else if block.language == "console" && block.text.starts_with("$ ") {
                for (text, line) in block.text.lines().zip(block.line + 1..) {
                    match (text.strip_prefix("$ "), steps.last_mut()) {
                        (None, Some(step)) if text.starts_with("  ") && step.output.is_empty() => {
                            step.command.extend(["\n", text]);
                        }
                        (None, step) => step.unwrap().output.extend([text, "\n"]),
                        (Some(it), _) => {
                            steps.push(Step { line, command: it.into(), output: String::new() });
                        }
                    }
                }
            } else if !["toml", "json", "rust"].contains(&block.language.as_str()) {
                let hint = "write a `console` block, or mark it with <!-- not run: REASON -->";
                return Err(format!("{path}:{}: untested block; {hint}", block.line));
            }
        }
        assert!(!steps.is_empty(), "{path}: there are no commands to run");
        Ok(Transcript { path: path.to_owned(), steps })
    }

    /// A bash script that exits at the first command that fails.
    pub fn script(&self) -> String {
        let lines = self.steps.iter().map(|Step { command, .. }| {
            format!("{command}\n[ $? = 0 ] || exit\necho '{SEPARATOR}'\n")
        });
        format!("set -o pipefail\n{}", lines.collect::<String>())
    }

    /// Reports the first command of the script that failed or printed something else.
    pub fn check(&self, stdout: &str, stderr: &str) -> Result<(), String> {
        let outputs: Vec<&str> = stdout.split(SEPARATOR).collect();
        for (at, (step, output)) in self.steps.iter().zip(&outputs).enumerate() {
            let place = format!("{}:{}: `{}`", self.path, step.line, step.command);
            if at + 1 == outputs.len() {
                return Err(format!("{place} failed\nstdout:\n{output}\nstderr:\n{stderr}"));
            }
            if !matches(&step.output, output) {
                let shown = &step.output;
                return Err(format!("{place} printed\n{output}\ninstead of\n{shown}\n{stderr}"));
            }
        }
        Ok(())
    }
}

/// Whether `output` equals `shown`, in which `...` matches any text.
pub fn matches(shown: &str, output: &str) -> bool {
    let squeeze = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let (shown, output) = (squeeze(shown), squeeze(output));
    let parts: Vec<&str> = shown.split("...").collect();
    let [first, middle @ .., last] = parts.as_slice() else { return shown == output };
    let rest = output.strip_prefix(first).and_then(|rest| rest.strip_suffix(last));
    let after = |rest| middle.iter().try_fold(rest, |it: &str, part| Some(it.split_once(part)?.1));
    rest.and_then(after).is_some()
}
