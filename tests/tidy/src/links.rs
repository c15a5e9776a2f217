//! Checks the relative links and anchors of every Markdown file in the repository.

use std::collections::BTreeSet;
use std::path::Path;

use crate::{Page, repository, text_files};

/// The anchors that GitHub generates for the page's headings.
fn anchors(page: &Page) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for heading in page.prose().into_iter().filter(|line| line.starts_with('#')) {
        let title = heading.trim_start_matches('#').trim().to_lowercase();
        let kept = title.chars().filter(|it| it.is_alphanumeric() || " -_".contains(*it));
        let anchor = kept.collect::<String>().replace(' ', "-");
        let numbered = (1..).map(|number| format!("{anchor}-{number}"));
        let mut candidates = std::iter::once(anchor.clone()).chain(numbered);
        anchors.insert(candidates.find(|it| !anchors.contains(it)).unwrap());
    }
    anchors
}

/// The targets of the page's inline links and link definitions, outside of code.
fn targets(page: &Page) -> Vec<String> {
    let mut targets = Vec::new();
    for paragraph in page.prose().join("\n").split("\n\n") {
        let text: String = paragraph.split('`').step_by(2).collect();
        let inline = text.split("](").skip(1).filter_map(|rest| rest.split([')', ' ']).next());
        let definitions = text.lines().filter(|line| line.starts_with('['));
        let defined = definitions.filter_map(|line| line.split_once("]: ")?.1.split(' ').next());
        targets.extend(inline.chain(defined).map(str::to_owned));
    }
    targets
}

fn broken_links(page: &Page) -> Vec<String> {
    let is_broken = |target: &String| {
        let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
        let path = Path::new(&page.path).parent().unwrap().join(file);
        if file.is_empty() {
            !anchors(page).contains(anchor)
        } else if !repository().join(&path).exists() {
            true
        } else if file.ends_with(".md") && !anchor.is_empty() {
            !anchors(&Page::read(path.to_str().unwrap())).contains(anchor)
        } else {
            false
        }
    };
    let is_relative = |target: &String| !target.contains("://") && !target.starts_with("mailto:");
    targets(page).into_iter().filter(is_relative).filter(is_broken).collect()
}

#[test]
fn no_relative_link_is_broken() {
    let files = text_files(&[".md"]);
    assert!(files.len() > 10, "the Markdown files were not found");
    let broken = files.iter().flat_map(|file| {
        let targets = broken_links(&Page::read(file.path()));
        targets.into_iter().map(|target| format!("{}: {target}", file.path()))
    });
    let broken: Vec<String> = broken.collect();
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
}

#[test]
fn missing_files_and_anchors_are_found() {
    let text = "# A `b`, c\n\n# A b c\n\n[1](#a-b-c) [2](#a-b-c-1) [3](#d) `[4](code)`\n\
                [`5`](GUIDE.md#leases) [6](GUIDE.md#none) [7](none.md) [8](../../examples/)\n\n\
                [9]: gone.md\n";
    let broken = broken_links(&Page { path: "docs/using/x.md".into(), text: text.into() });
    assert_eq!(broken, ["#d", "GUIDE.md#none", "none.md", "gone.md"]);
}
