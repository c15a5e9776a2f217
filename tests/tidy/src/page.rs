//! Splits a Markdown page into its prose and its fenced code blocks.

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
}
