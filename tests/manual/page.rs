//! Splits a Markdown page into its prose and its fenced code blocks.

use verify::tidy::repository;

/// A text file of the repository.
pub(crate) struct Page {
    /// The path, relative to the repository.
    pub(crate) path: String,
    pub(crate) text: String,
}

/// A fenced code block.
pub(crate) struct Block {
    /// The line number of the opening fence.
    pub(crate) line: usize,
    pub(crate) language: String,
    /// The text of the HTML comment on the line before the block, or an empty string.
    pub(crate) marker: String,
    pub(crate) text: String,
}

impl Page {
    pub(crate) fn read(path: &str) -> Page {
        let text = std::fs::read_to_string(repository().join(path));
        Page { path: path.to_owned(), text: text.unwrap_or_else(|error| panic!("{path}: {error}")) }
    }

    /// All lines, with those of fenced code blocks emptied.
    pub(crate) fn prose(&self) -> Vec<&str> {
        let mut is_code = false;
        let lines = self.text.lines().map(|line| {
            let is_fence = line.trim_start().starts_with("```");
            is_code ^= is_fence;
            if is_code || is_fence { "" } else { line }
        });
        lines.collect()
    }

    pub(crate) fn blocks(&self) -> Vec<Block> {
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
