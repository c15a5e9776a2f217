//! The `kvctl` program; everything it does is in the library beside it.

#[cfg(target_env = "musl")]
mod musl_hosts;

#[global_allocator]
static ALLOCATOR: kvstore::server::Allocator = kvstore::server::Allocator;

fn main() -> std::process::ExitCode {
    kvctl::main()
}
