//! Tells the program the Git commit from which it is built, in `KVCTL_BUILD_COMMIT`.
//!
//! A build without a repository can set that variable itself. Uncommitted changes are not detected.
//!
//! With musl, it also has the linker wrap `getaddrinfo`; see `src/getaddrinfo.rs`.

use std::env;
use std::path::Path;
use std::process::Command;

const VARIABLE: &str = "KVCTL_BUILD_COMMIT";

fn main() {
    println!("cargo::rerun-if-env-changed={VARIABLE}");
    let given = env::var(VARIABLE).ok().filter(|commit| !commit.is_empty());
    let commit = given.or_else(commit_of_checkout).unwrap_or_default();
    println!("cargo::rustc-env={VARIABLE}={commit}");
    println!("cargo::rustc-check-cfg=cfg(wrap_getaddrinfo)");
    if env::var("CARGO_CFG_TARGET_ENV").is_ok_and(|it| it == "musl") {
        println!("cargo::rustc-link-arg-bins=-Wl,-wrap,getaddrinfo");
        println!("cargo::rustc-link-arg-bins=-Wl,-wrap,freeaddrinfo");
        println!("cargo::rustc-cfg=wrap_getaddrinfo");
    }
}

fn commit_of_checkout() -> Option<String> {
    // Sources that were copied into another repository must not report its commit.
    git(&["rev-parse", "--show-prefix"]).filter(|prefix| prefix == "crates/cli/")?;
    let branch = git(&["symbolic-ref", "--quiet", "HEAD"]);
    // A branch may have no file of its own, but each change of it is appended to the reflog.
    for name in ["HEAD", "logs/HEAD"].into_iter().chain(branch.as_deref()) {
        let path = git(&["rev-parse", "--git-path", name])?;
        // Cargo would run this script in every build if the file were missing.
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "--short=8", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok().filter(|_| output.status.success())?;
    Some(text.trim_end().to_owned())
}
