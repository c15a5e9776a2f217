//! What is written down to be run is run. The runner of golden scripts takes every `.txt` file of
//! one folder, so anything else in there would be taken for a specification that nobody checks. A
//! file of tests that no program includes would pass by never running.

use std::fs;
use std::path::Path;

use super::{Source, Violation};

/// What lies in a folder of golden scripts and is not run.
///
/// # Panics
/// If the folder cannot be listed.
pub fn scripts_that_are_not_run(folder: &Path) -> Vec<Violation> {
    let entries = fs::read_dir(folder)
        .unwrap_or_else(|error| panic!("cannot list {}: {error}", folder.display()));
    let mut violations = Vec::new();
    for entry in entries {
        let path = entry.expect("a folder can be listed").path();
        if path.is_dir() || path.extension().is_none_or(|extension| extension != "txt") {
            violations.push(Violation {
                file: path.display().to_string(),
                line: 1,
                what: "among the golden scripts, and not run".to_owned(),
            });
        }
    }
    violations
}

/// The tests in `tests/` and in the crates' test programs that would pass by never running: files
/// that no module or manifest names, and `#[test]` functions in a program without the test harness.
pub fn suites_that_are_not_run(files: &[Source]) -> Vec<Violation> {
    let has_line = |path: &str, text: &str| {
        let file = files.iter().find(|file| file.path() == path);
        file.is_some_and(|file| file.lines().iter().any(|line| line.ends_with(text)))
    };
    let manifest = files.iter().find(|file| file.path() == "tests/Cargo.toml");
    let manifest = manifest
        .map(|file| {
            file.lines().join(
                "
",
            )
        })
        .unwrap_or_default();
    let mut violations = Vec::new();
    for file in files {
        let Some(module) = file.path().strip_suffix(".rs") else { continue };
        let Some((_, relative)) = file.path().split_once("tests/") else { continue };
        let (parent, name) = module.trim_end_matches("/mod").rsplit_once('/').unwrap_or_default();
        let is_declared = [".rs", "/mod.rs", "/lib.rs", "/main.rs"]
            .iter()
            .any(|owner| has_line(&format!("{parent}{owner}"), &format!("mod {name};")));
        // Cargo finds these by itself.
        let is_found = match file.path().starts_with("tests/") {
            true => parent.ends_with("/src") && ["lib", "main"].contains(&name),
            false => parent.ends_with("/tests") || name == "main",
        };
        if !is_declared && !is_found && !manifest.contains(&format!("\"{relative}\"")) {
            violations.push(file.violation(1, "neither a module nor a target, so it is not run"));
        }
        let program = relative.split('/').next().unwrap_or_default();
        if manifest.contains(&format!(
            "path = \"{program}/main.rs\"
harness = false"
        )) {
            let tests = file.lines().iter().zip(1..).filter(|(it, _)| it.ends_with("test]"));
            violations.extend(tests.map(|(_, at)| file.violation(at, "not run; make it a trial")));
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::{Source, scripts_that_are_not_run, suites_that_are_not_run};

    #[test]
    fn what_the_runner_passes_over_is_found() {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("story.txt"), "").unwrap();
        assert_eq!(scripts_that_are_not_run(folder.path()), []);
        fs::write(folder.path().join("story.text"), "").unwrap();
        fs::create_dir(folder.path().join("more")).unwrap();
        assert_eq!(scripts_that_are_not_run(folder.path()).len(), 2);
    }

    #[test]
    fn a_suite_without_a_target_is_found() {
        let count = |path: &str, content: &str| {
            let manifest = "path = \"one/main.rs\"
harness = false
";
            let files = [
                ("tests/Cargo.toml", manifest),
                (
                    "tests/one/main.rs",
                    "mod a;
",
                ),
            ];
            let files = files.into_iter().chain([(path, content)]);
            let files: Vec<_> = files.map(|(path, content)| Source::new(path, content)).collect();
            suites_that_are_not_run(&files).len()
        };
        assert_eq!(count("tests/one/a.rs", ""), 0);
        assert_eq!(
            count(
                "tests/one/a.rs",
                "#[test]
"
            ),
            1
        );
        for path in ["tests/one/b.rs", "tests/other/main.rs", "tests/other.rs"] {
            assert_eq!(count(path, ""), 1, "{path}");
        }
    }
}
