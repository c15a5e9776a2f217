//! Links the program under test so that it starts faster.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    // The tests start it over 10,000 times, and the relocations of a position-independent
    // executable take a quarter of each start.
    if std::env::var("TARGET").is_ok_and(|target| target.ends_with("-linux-gnu")) {
        println!("cargo::rustc-link-arg-bin=kvctl-under-test=-no-pie");
    }
}
