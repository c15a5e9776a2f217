//! Types the experiments of `docs/using/TUTORIAL.md` into real demos.
//!
//! `$ kvctl demo` starts a demo, and `demo> ` precedes a line for it. Every other line of a
//! `console` block must appear after that command, apart from what differs between runs: times,
//! terms, indexes, and which of s2 and s3 is first. An error that the page does not show fails the
//! test.

use verify::cluster::{DemoAtTerminal, clean_command};

use tidy::Page;
use verify::transcript::matches;

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const PAGE: &str = "docs/using/TUTORIAL.md";

/// A command, and the lines that the page shows after it.
type Step = (String, String);

/// The steps after the line `start`, up to the next `.quit`.
fn steps_after(start: &str) -> Vec<Step> {
    let blocks = Page::read(PAGE).blocks();
    assert!(blocks.iter().all(|block| block.language == "console"), "a block is not tested");
    let text: String = blocks.into_iter().map(|block| block.text).collect();
    let (_, session) = text.split_once(&format!("$ {start}\n")).unwrap();
    let (session, _) = session.split_once("demo> .quit\n").unwrap();
    let steps = session.split("demo> ").skip(1).map(|step| step.split_once('\n').unwrap());
    steps.map(|(line, shown)| (line.to_owned(), shown.to_owned())).collect()
}

/// Runs steps in a new demo, and returns what each has printed.
fn run(start: &str, steps: &[Step]) -> Vec<Vec<String>> {
    let mut command = clean_command(KVCTL);
    command.args(start.split(' ').skip(1));
    let (mut demo, mut printed) = (DemoAtTerminal::start(command), Vec::new());
    for (line, shown) in steps {
        demo.enter(line);
        let failure = demo.lines().into_iter().find(|line| line.starts_with("kvctl: "));
        assert_eq!(failure.is_some(), shown.contains("kvctl: "), "`{line}`: {failure:?}");
        for shown in shown.lines() {
            let pattern = generalized(&shown.replace("s3", "s2"));
            demo.wait_for(shown, |it| matches(&pattern, &generalized(&it.replace("s3", "s2"))));
        }
        printed.push(demo.lines());
    }
    assert!(demo.exit_by(".quit").success());
    printed
}

/// Replaces what differs between runs. Values, and counts such as `2 of 3`, remain.
fn generalized(line: &str) -> String {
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
    let steps = steps_after("kvctl demo");
    let printed = steps.iter().zip(run("kvctl demo", &steps));
    let logs: Vec<_> = printed.filter(|(it, _)| it.0.starts_with(".log")).map(|it| it.1).collect();
    let [.., old_leader, new_leader, healed, _] = logs.as_slice() else { panic!("{logs:?}") };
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
    let start = "kvctl demo --nodes 4";
    run(start, &steps_after(start));
    assert_eq!(Page::read(PAGE).text.matches("\n$ ").count(), 2, "each demo needs a test");
}

/// The narration between each `.lead s1`, which prepares an experiment, and the next `.freeze off`.
fn frozen_narration(steps: &[Step]) -> Vec<String> {
    let (mut narration, mut is_frozen) = (Vec::new(), false);
    for ((line, _), printed) in steps.iter().zip(run("kvctl demo", steps)) {
        is_frozen &= line != ".freeze off";
        // An explanation is given only once, and the preparation may have needed it.
        let is_narration =
            |it: &&String| *it != line && !it.contains("demo> ") && !it.trim().starts_with('|');
        let printed = printed.iter().filter(is_narration);
        let printed = printed.filter(|_| is_frozen && !line.starts_with(".log"));
        narration.extend(printed.map(|it| format!("{line}: {}", without_numbers(it))));
        is_frozen |= line == ".lead s1";
    }
    narration
}

/// Keeps the names of the servers, and counts such as `2 of 3`.
fn without_numbers(line: &str) -> String {
    // The server and the client have the same deadline, and either may report it first.
    let line = generalized(line.split(": sent to").next().unwrap());
    let is_varying =
        |word: &str| word.len() > 1 && !word.contains('s') && word.contains(char::is_numeric);
    line.split(' ')
        .map(|word| if is_varying(word) { "N" } else { word })
        .collect::<Vec<_>>()
        .join(" ")
}

#[test]
fn the_experiments_in_frozen_time_have_the_same_narration_every_time() {
    let steps = steps_after("kvctl demo");
    let steps = &steps[steps.iter().position(|(line, _)| line == ".freeze").unwrap()..];
    let (demos_at_once, rounds) = sweep::size((5, 4), (2, 1));
    let repeat = || (0..rounds).map(|_| frozen_narration(steps)).collect();
    let runs: Vec<Vec<String>> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..demos_at_once).map(|_| scope.spawn(repeat)).collect();
        threads.into_iter().flat_map(|it| -> Vec<_> { it.join().unwrap() }).collect()
    });
    assert_eq!(runs.len(), demos_at_once * rounds);
    for outcome in ["is still active", "already voted", "s1 uncommitted", "s2 truncated"] {
        assert!(runs[0].iter().any(|line| line.contains(outcome)), "{outcome}");
    }
    let is_about_committed_write = |line: &String| line.contains("s3 uncommitted");
    assert!(!runs[0].iter().any(is_about_committed_write), "{:#?}", runs[0]);
    for run in &runs {
        let difference = run.iter().zip(&runs[0]).find(|(one, other)| one != other);
        assert_eq!((difference, run.len()), (None, runs[0].len()), "{run:#?}");
    }
}

#[test]
fn only_times_terms_and_indexes_may_differ() {
    let line = "  4.332 s1 stored   on 2 of 3 (s1 s3): entry 10; it needs 2";
    assert_eq!(generalized(line), "N s1 stored on 2 of 3 (s1 s3): entry N it needs 2");
    assert_eq!(generalized("21  7  set dee 2   [uncommitted]"), "N N set dee 2 [uncommitted]");
    assert_eq!(generalized("4"), "4");
}
