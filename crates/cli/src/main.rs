//! The `kvctl` program; everything it does is in the library beside it.

#[cfg(any(target_env = "musl", clippy))]
mod musl_hosts;

#[global_allocator]
static ALLOCATOR: kvstore::server::Allocator = kvstore::server::Allocator;

fn main() -> std::process::ExitCode {
    kvctl::main()
}
