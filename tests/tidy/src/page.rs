//! Splits a Markdown page into its prose and its fenced code blocks, and updates generated pages.

use crate::repository;

/// A text file of the repository.
pub struct Page {
    /// The path, relative to the repository.
    pub path: String,
    /// The contents.
    pub text: String,
}

/// A fenced code block.
pub struct Block {
    /// The line number of the opening fence.
    pub line: usize,
    /// The word after the opening fence.
    pub language: String,
    /// The text of the HTML comment on the line before the block, or an empty string.
    pub marker: String,
    /// The lines between the fences.
    pub text: String,
}

impl Page {
    /// The command that regenerates the pages of `docs/reference`.
    pub const UPDATE: &str = "UPDATE_DOCS=1 cargo test --workspace reference";

    /// Reads the file at this path, relative to the repository.
    pub fn read(path: &str) -> Page {
        let text = std::fs::read_to_string(repository().join(path));
        Page { path: path.to_owned(), text: text.unwrap_or_else(|error| panic!("{path}: {error}")) }
    }

    /// All lines, with those of fenced code blocks emptied.
    pub fn prose(&self) -> Vec<&str> {
        let mut is_code = false;
        let lines = self.text.lines().map(|line| {
            let is_fence = line.trim_start().starts_with("```");
            is_code ^= is_fence;
            if is_code || is_fence { "" } else { line }
        });
        lines.collect()
    }

    /// The fenced code blocks, in order.
    pub fn blocks(&self) -> Vec<Block> {
        let mut blocks = Vec::new();
        let mut lines = self.text.lines().zip(1..);
        let mut previous = "";
        while let Some((text, line)) = lines.next() {
            if let Some(language) = text.trim_start().strip_prefix("```") {
                let marker = previous.strip_prefix("<!--").and_then(|it| it.strip_suffix("-->"));
                let code = lines.by_ref().take_while(|(text, _)| text.trim() != "```");
                blocks.push(Block {
                    line,
                    language: language.to_owned(),
                    marker: marker.unwrap_or_default().trim().to_owned(),
                    text: code.map(|(text, _)| format!("{text}\n")).collect(),
                });
            }
            previous = text.trim();
        }
        blocks
    }

    /// Replaces the table below the line `<!-- table: NAME -->`.
    pub fn set_table(&mut self, name: &str, header: &[&str], rows: &[Vec<String>]) {
        let marker = format!("<!-- table: {name} -->\n");
        let start = self.text.find(&marker).unwrap_or_else(|| panic!("no {marker}")) + marker.len();
        let old = self.text[start..].split_inclusive('\n').take_while(|it| it.starts_with('|'));
        let end = start + old.map(str::len).sum::<usize>();
        let mut table = format!("| {} |\n{}|\n", header.join(" | "), "|---".repeat(header.len()));
        table.extend(rows.iter().map(|cells| format!("| {} |\n", cells.join(" | "))));
        self.text.replace_range(start..end, &table);
    }

    /// Panics if the file differs from this text. With `UPDATE_DOCS`, it rewrites the file instead.
    pub fn assert_up_to_date(&self) {
        let Page { path, text } = self;
        let file = Page::read(path).text;
        if file == *text {
            return;
        }
        let line = 1 + file.lines().zip(text.lines()).take_while(|(old, new)| old == new).count();
        let may_write = std::env::var_os("UPDATE_DOCS").is_some();
        assert!(may_write, "{path} is out of date at line {line}; run: {}", Page::UPDATE);
        std::fs::write(repository().join(path), text).unwrap();
    }
}
