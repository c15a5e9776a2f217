//! Links the program under test to start faster, and to resolve names like the static program.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-check-cfg=cfg(wrap_getaddrinfo)");
    // The tests start it over 10,000 times, and the relocations of a position-independent
    // executable take a quarter of each start.
    if std::env::var("TARGET").is_ok_and(|target| target.ends_with("-linux-gnu")) {
        println!("cargo::rustc-link-arg-bin=kvctl-under-test=-no-pie");
        println!("cargo::rustc-link-arg-bin=kvctl-under-test=-Wl,-wrap,getaddrinfo");
        println!("cargo::rustc-link-arg-bin=kvctl-under-test=-Wl,-wrap,freeaddrinfo");
        println!("cargo::rustc-cfg=wrap_getaddrinfo");
    }
}
