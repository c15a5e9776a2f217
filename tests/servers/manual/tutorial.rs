//! Types the experiments of `docs/using/TUTORIAL.md` into real demos.
//!
//! `$ kvctl demo` starts a demo, and `demo> ` precedes a line for it. Every other line of a
//! `console` block must appear after that command, in any order, apart from what differs between
//! runs: times, terms, indexes, and which of s2 and s3 is first. An error that the page does not
//! show fails the test. A block after `<!-- from: FILE -->` has lines of that golden script.

use verify::cluster::{DemoAtTerminal, clean_command};

use tidy::Page;
use verify::transcript::matches;

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const PAGE: &str = "docs/using/TUTORIAL.md";

/// Runs the part of the page that begins with the line `start`, up to its `.quit`. Returns the
/// output of each `.log`.
fn run(start: &str) -> Vec<Vec<String>> {
    let blocks = Page::read(PAGE).blocks().into_iter().filter(|it| it.language == "console");
    let text: String = blocks.map(|block| block.text).collect();
    let (_, session) = text.split_once(&format!("$ {start}\n")).unwrap();
    let (session, _) = session.split_once("demo> .quit\n").unwrap();
    let mut command = clean_command(KVCTL);
    command.args(start.split(' ').skip(1));
    let (mut demo, mut logs) = (DemoAtTerminal::start(command), Vec::new());
    for step in session.split("demo> ").skip(1) {
        let (line, shown) = step.split_once('\n').unwrap();
        demo.enter(line);
        let failure = demo.lines().into_iter().find(|line| line.starts_with("kvctl: "));
        assert_eq!(failure.is_some(), shown.contains("kvctl: "), "`{line}`: {failure:?}");
        for shown in shown.lines() {
            let pattern = generalized(shown);
            demo.wait_for(shown, |printed| matches(&pattern, &generalized(printed)));
        }
        if line.starts_with(".log") {
            logs.push(demo.lines());
        }
    }
    assert!(demo.exit_by(".quit").success());
    logs
}

/// Replaces what differs between runs. Values, and counts such as `2 of 3`, remain.
fn generalized(line: &str) -> String {
    let line = line.replace("s3", "s2");
    let words: Vec<&str> = line.split_whitespace().collect();
    let word = |at: usize| words.get(at).map_or("", |word| word.trim_end_matches(','));
    let is_number = |at| word(at).starts_with(|first: char| first.is_ascii_digit());
    let varies = |at: usize| {
        let is_leading = words.len() > 2 && (0..=at).all(is_number);
        let before = word(at.wrapping_sub(1));
        is_leading
            || ["term", "entry", "entries"].contains(&before)
            || ["ms", "ms:", "ms;", "entries"].contains(&word(at + 1))
    };
    let general =
        (0..words.len()).map(|at| if is_number(at) && varies(at) { "N" } else { words[at] });
    general.collect::<Vec<_>>().join(" ")
}

#[test]
fn the_experiments_with_three_servers_work() {
    let logs = run("kvctl demo");
    let [.., old_leader, new_leader, healed] = logs.as_slice() else { panic!("{logs:?}") };
    let lost = old_leader.iter().find(|line| line.ends_with("ajar   [uncommitted]")).unwrap();
    let at_its_index = |log: &[String]| {
        let index = lost.split_whitespace().next();
        log.iter().find(|line| line.split_whitespace().next() == index).unwrap().clone()
    };
    assert_ne!(at_its_index(new_leader), *lost);
    assert_eq!(at_its_index(healed), at_its_index(new_leader));
}

#[test]
fn the_experiment_with_four_servers_works() {
    run("kvctl demo --nodes 4");
}

#[test]
fn every_other_block_is_an_excerpt_of_a_golden_script() {
    let page = Page::read(PAGE);
    assert_eq!(page.text.matches("\n$ ").count(), 2, "each demo needs a test");
    for block in page.blocks().iter().filter(|block| block.language != "console") {
        let file = block.marker.strip_prefix("from: ").expect("the block names its source");
        let script = Page::read(&format!("crates/raft/tests/scripts/{file}")).text;
        let mut lines = script.lines();
        for shown in block.text.lines() {
            assert!(lines.any(|line| line == shown), "{PAGE}:{}: {shown}", block.line);
        }
    }
}

#[test]
fn only_times_terms_and_indexes_may_differ() {
    let line = "  4.332 s1 stored   on 2 of 3 (s1 s3): entry 10; it needs 2";
    assert_eq!(generalized(line), "N s1 stored on 2 of 3 (s1 s2): entry N it needs 2");
    assert_eq!(generalized("21  7  set dee 2   [uncommitted]"), "N N set dee 2 [uncommitted]");
    assert_eq!(generalized("4"), "4");
}
