//! The `kvctl` program; everything it does is in the library beside it.

macro_rules! pages {
    ($($file:literal),* $(,)?) => {
        &[$(($file, include_str!(concat!("../../../docs/", $file)))),*]
    };
}

fn main() -> std::process::ExitCode {
    // The pages are embedded here, so that editing one rebuilds neither the library nor the tests.
    kvctl::set_manual(pages![
        "CONFIGURATION.md",
        "GUIDE.md",
        "LIMITS.md",
        "LOGGING.md",
        "OPERATIONS.md"
    ]);
    kvctl::main()
}
