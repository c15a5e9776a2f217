//! Renders the manual's Markdown as plain text for a terminal. Only the syntax that the manual
//! uses is supported: headings, paragraphs, flat lists, fenced code, tables, links and bold text.

use crate::output::hanging;

/// Stands for a space at which no line ends.
const NO_BREAK_SPACE: &str = "\u{a0}";
/// The minimum width of a table's last column. A table with less room is printed as records.
const LAST_COLUMN_MIN: usize = 36;

/// The anchor that GitHub generates for a heading.
pub(super) fn anchor(heading: &str) -> String {
    let kept = heading.chars().filter(|it| it.is_alphanumeric() || " -_".contains(*it));
    kept.collect::<String>().trim().to_lowercase().replace(' ', "-")
}

/// The anchors of all headings in `markdown`.
pub(super) fn anchors(markdown: &str) -> impl Iterator<Item = String> {
    markdown.lines().filter_map(|line| Some(anchor(heading(line)?.1)))
}

/// The level and the title of a section heading. The page title is not one, because a comment in a
/// code block also starts with a single `#`.
fn heading(line: &str) -> Option<(usize, &str)> {
    let (marks, title) = line.split_once(' ')?;
    (marks.len() >= 2 && marks.chars().all(|it| it == '#')).then_some((marks.len(), title))
}

/// The second-level section with this title, including its heading and subsections.
pub(super) fn section<'a>(page: &'a str, title: &str) -> Option<&'a str> {
    let rest = page.get(page.find(&format!("\n## {title}\n"))? + 1..)?;
    rest.get(..rest.find("\n## ").unwrap_or(rest.len()))
}

/// Renders Markdown to lines of a given width.
pub(super) struct Renderer<'a> {
    /// The maximum line length. Code blocks are not wrapped.
    pub(super) width: usize,
    /// Returns what to print in parentheses after a link with this target, if anything.
    pub(super) reference: &'a dyn Fn(&str) -> Option<String>,
}

impl Renderer<'_> {
    pub(super) fn render(&self, markdown: &str) -> String {
        let mut blocks = Vec::new();
        let mut lines = markdown.lines().peekable();
        while let Some(line) = lines.next() {
            if line.is_empty() || line.starts_with("<!--") || line.starts_with("![") {
                continue;
            }
            if line.starts_with("```") {
                let code = lines.by_ref().take_while(|line| *line != "```");
                blocks.push(code.map(|line| format!("  {line}").trim_end().to_owned()).collect());
                continue;
            }
            let mut block = vec![line];
            block.extend(std::iter::from_fn(|| lines.next_if(|line| !line.is_empty())));
            blocks.push(self.block(line, &block));
        }
        let blocks: Vec<String> = blocks.iter().map(|lines| lines.join("\n")).collect();
        blocks.join("\n\n") + "\n"
    }

    fn block(&self, first: &str, lines: &[&str]) -> Vec<String> {
        if let Some((3.., title)) = heading(first) {
            vec![title.to_owned(), "-".repeat(title.chars().count())]
        } else if first.starts_with('#') {
            vec![first.trim_start_matches(['#', ' ']).to_uppercase()]
        } else if first.starts_with('|') {
            self.table(lines)
        } else if list_marker(first).is_some() {
            let items = lines.chunk_by(|_, next| list_marker(next).is_none());
            items.flat_map(|item| self.list_item(&item.join(" "))).collect()
        } else {
            self.wrap("", &self.inline(&lines.join(" ")))
        }
    }

    fn list_item(&self, item: &str) -> Vec<String> {
        let (marker, text) = list_marker(item).unwrap_or(("", item));
        self.wrap(&format!("{marker} "), &self.inline(text))
    }

    fn table(&self, lines: &[&str]) -> Vec<String> {
        let cells = |line: &&str| {
            let cells = line.trim_matches('|').split('|');
            cells.map(|cell| self.inline(cell.trim())).collect::<Vec<_>>()
        };
        let rows: Vec<_> = lines.iter().filter(|it| !it.starts_with("|-")).map(cells).collect();
        let Some((header, body)) = rows.split_first() else { return Vec::new() };
        let plain = |cell: &String| cell.replace('`', "");
        let widest = |column: usize| {
            let cells = rows.iter().filter_map(|row| row.get(column));
            cells.map(|cell| plain(cell).chars().count()).max().unwrap_or(0)
        };
        let widths: Vec<usize> = (0..header.len() - 1).map(widest).collect();
        let indent = 2 + widths.iter().map(|width| width + 2).sum::<usize>();
        if indent + widest(widths.len()).min(LAST_COLUMN_MIN) > self.width {
            let records: Vec<_> = body.iter().map(|row| self.record(header, row)).collect();
            return records.join(&String::new());
        }
        let row = |row: &Vec<String>| {
            let padded = row.iter().zip(&widths).map(|(it, w)| format!("{:w$}  ", plain(it)));
            let prefix = format!("  {}", padded.collect::<String>());
            self.wrap(&prefix, row.last().map_or("", String::as_str))
        };
        let header = header.iter().map(|name| name.to_uppercase()).collect();
        [&header].into_iter().chain(body).flat_map(row).collect()
    }

    /// A table row as its first cell, followed by one labeled paragraph for each other cell.
    fn record(&self, header: &[String], row: &[String]) -> Vec<String> {
        let cells = header.iter().zip(row).enumerate();
        let lines = cells.flat_map(|(column, (name, cell))| match column {
            0 => self.wrap("  ", cell),
            _ => self.wrap("      ", &format!("{name}: {cell}")),
        });
        lines.collect()
    }

    /// Removes bold markers, and replaces each link with its text and reference.
    fn inline(&self, text: &str) -> String {
        let mut plain = String::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once("](") {
            let parts = before.rsplit_once('[').zip(after.split_once(')'));
            let Some(((before, label), (target, after))) = parts else { break };
            plain.extend([before, label]);
            if let Some(reference) = (self.reference)(target).filter(|it| it != label) {
                plain.extend([" (", &reference, ")"]);
            }
            rest = after;
        }
        (plain + rest).replace("**", "")
    }

    /// Wraps `text` after `prefix`, with a hanging indent of the same width.
    fn wrap(&self, prefix: &str, text: &str) -> Vec<String> {
        let words = words(text, self.width.saturating_sub(prefix.chars().count()));
        let lines = hanging(prefix, &words.join(" "), self.width);
        lines.iter().map(|line| line.replace(NO_BREAK_SPACE, " ")).collect()
    }
}

/// The marker (`-` or `1.`) and the text of a line that starts a list item.
fn list_marker(line: &str) -> Option<(&str, &str)> {
    let (marker, text) = line.split_once(' ')?;
    let is_number = marker.strip_suffix('.').is_some_and(|it| it.parse::<u8>().is_ok());
    (marker == "-" || is_number).then_some((marker, text))
}

/// Splits text at spaces. A code span that fits in `width` stays whole, so that it can be copied.
fn words(text: &str, width: usize) -> Vec<String> {
    let mut words: Vec<String> = Vec::new();
    let mut is_in_code = false;
    for word in text.split_whitespace() {
        match words.last_mut() {
            Some(last) if is_in_code && last.chars().count() + word.len() < width => {
                last.extend([NO_BREAK_SPACE, word]);
            }
            _ => words.push(word.to_owned()),
        }
        is_in_code ^= word.matches('`').count() % 2 == 1;
    }
    words
}

#[cfg(test)]
mod tests {
    use super::{Renderer, section};

    fn render(width: usize, markdown: &str) -> String {
        let reference = |target: &str| (!target.starts_with('#')).then(|| target.to_owned());
        Renderer { width, reference: &reference }.render(markdown)
    }

    #[test]
    fn a_section_includes_its_subsections() {
        let page = "# Page\n\n## One\n\n### Two\n\ntext\n\n## Two\n\nlast\n";
        assert_eq!(section(page, "One"), Some("## One\n\n### Two\n\ntext\n"));
        assert_eq!(section(page, "Two"), Some("## Two\n\nlast\n"));
        assert_eq!(section(page, "Three"), None);
    }

    #[test]
    fn prose_is_wrapped_and_code_is_not() {
        let markdown = "## Title\n\n- **Run** the\n  command `a b c` now.\n- [x](#x), [y](y.md)\n\n\
                        <!-- hidden -->\n```sh\n# a comment that is long\n\nls\n```\n";
        let expected = "TITLE\n\n- Run the command\n  `a b c` now.\n- x, y (y.md)\n\n  \
                        # a comment that is long\n\n  ls\n";
        assert_eq!(render(20, markdown), expected);
    }

    #[test]
    fn a_table_becomes_records_when_its_columns_do_not_fit() {
        let table = "| Key | Use |\n|---|---|\n| `heartbeat` | one two |\n| id | three |\n";
        assert_eq!(
            render(20, table),
            "  KEY        USE\n  heartbeat  one two\n  id         three\n"
        );
        assert_eq!(
            render(19, table),
            "  `heartbeat`\n      Use: one two\n\n  id\n      Use: three\n"
        );
    }
}
