//! The `kvctl` program; everything it does is in the library beside it.

#[cfg(wrap_getaddrinfo)]
mod getaddrinfo;

#[global_allocator]
static ALLOCATOR: kvstore::server::Allocator = kvstore::server::Allocator;

fn main() -> std::process::ExitCode {
    kvctl::main()
}
