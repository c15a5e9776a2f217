//! Test programs in which a test can depend on the machine. A test that lacks root or a tool is
//! reported as ignored, with the reason.

use std::process::{Command, ExitCode};

use libtest_mimic::Arguments;
pub use libtest_mimic::Trial;

/// A test that fails by a panic. It is ignored if `obstacle` gives a reason.
pub fn trial(name: &str, obstacle: Option<&str>, test: impl FnOnce() + Send + 'static) -> Trial {
    let run = move || {
        test();
        Ok(())
    };
    match obstacle {
        None => Trial::test(name, run),
        Some(reason) => Trial::test(format!("{name} ({reason})"), run).with_ignored_flag(true),
    }
}

/// The obstacle for a test that needs these programs, if one of them is not installed.
pub fn missing(tools: &[&str]) -> Option<String> {
    let tool = tools.iter().find(|tool| Command::new(tool).arg("--help").output().is_err())?;
    Some(format!("needs {tool}"))
}

/// The command line of a test program. `libtest-mimic` does not read `RUST_TEST_THREADS` itself.
pub fn arguments() -> Arguments {
    let mut arguments = Arguments::from_args();
    let from_environment = || std::env::var("RUST_TEST_THREADS").ok()?.parse().ok();
    arguments.test_threads = arguments.test_threads.or_else(from_environment);
    arguments
}

/// Runs the tests that the command line selects.
pub fn run(trials: Vec<Trial>) -> ExitCode {
    libtest_mimic::run(&arguments(), trials).exit_code()
}
