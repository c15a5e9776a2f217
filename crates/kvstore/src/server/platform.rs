//! What only Linux offers to a server, each with what takes its place elsewhere.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use tokio::net::TcpStream;

/// Has the kernel end a connection on which sent data stays without an acknowledgement for so long.
#[cfg(target_os = "linux")]
pub(super) fn set_unacknowledged_max(socket: &TcpStream, time: Duration) -> io::Result<()> {
    let ms = u32::try_from(time.as_millis()).unwrap_or(u32::MAX);
    Ok(rustix::net::sockopt::set_tcp_user_timeout(socket, ms)?)
}

/// The kernel sends for as long as it does by itself, which is minutes.
#[cfg(not(target_os = "linux"))]
pub(super) fn set_unacknowledged_max(_: &TcpStream, _: Duration) -> io::Result<()> {
    Ok(())
}

/// Lets other threads have the processor first.
#[cfg(target_os = "linux")]
pub(super) fn lower_thread_priority() {
    // Linux has a niceness for each thread. Without it they work all the same.
    let _ = rustix::process::nice(10);
}

/// Niceness is that of the whole process, which answers clients.
#[cfg(not(target_os = "linux"))]
pub(super) fn lower_thread_priority() {}

/// An address that no other server of this machine can take, for as long as this is held.
#[derive(Debug)]
pub(super) struct ReservedAddress {
    #[cfg(target_os = "linux")]
    _name: Option<std::os::unix::net::UnixDatagram>,
}

/// Reserves an address for a server that is bound to it and does not listen yet. With
/// `SO_REUSEADDR` the kernel lets another one bind to it as well until then, which may take as long
/// as it takes to read a log. A name of an abstract socket is free again when its process ends.
#[cfg(target_os = "linux")]
pub(super) fn reserve(address: SocketAddr) -> io::Result<ReservedAddress> {
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::net::{SocketAddr as UnixAddress, UnixDatagram};
    let name = UnixAddress::from_abstract_name(format!("kvctl server at {address}"))?;
    match UnixDatagram::bind_addr(&name) {
        Ok(socket) => Ok(ReservedAddress { _name: Some(socket) }),
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => Err(error),
        // Where there are no such names the server runs without a reservation.
        Err(_) => Ok(ReservedAddress { _name: None }),
    }
}

/// Another server that is started at the same time finds out when it listens.
#[cfg(not(target_os = "linux"))]
pub(super) fn reserve(_: SocketAddr) -> io::Result<ReservedAddress> {
    Ok(ReservedAddress {})
}

/// Creates a socket at which nothing listens. Unlike `bind`, this accepts a path of any length.
#[cfg(target_os = "linux")]
pub(super) fn create_socket_inode(path: &Path) -> io::Result<()> {
    use rustix::fs::{CWD, FileType, Mode, mknodat};
    Ok(mknodat(CWD, path, FileType::Socket, Mode::RUSR | Mode::WUSR, 0)?)
}

/// The caller creates a regular file instead.
#[cfg(not(target_os = "linux"))]
pub(super) fn create_socket_inode(_: &Path) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Exchanges two names atomically.
#[cfg(target_os = "linux")]
pub(super) fn exchange(one: &Path, other: &Path) -> io::Result<()> {
    use rustix::fs::{CWD, RenameFlags, renameat_with};
    Ok(renameat_with(CWD, one, CWD, other, RenameFlags::EXCHANGE)?)
}

/// The caller takes two steps instead.
#[cfg(not(target_os = "linux"))]
pub(super) fn exchange(_: &Path, _: &Path) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// When a file was created, if its file system records that. It does not follow a symbolic link.
/// `Metadata::created` always fails with musl.
#[cfg(target_os = "linux")]
pub(super) fn birth_time(path: &Path) -> Option<(i64, u32)> {
    use rustix::fs::{AtFlags, CWD, StatxFlags, statx};
    let about = statx(CWD, path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::BTIME).ok()?;
    let is_known = about.stx_mask & StatxFlags::BTIME.bits() != 0 && about.stx_btime.tv_sec > 0;
    is_known.then_some((about.stx_btime.tv_sec, about.stx_btime.tv_nsec))
}

#[cfg(not(target_os = "linux"))]
pub(super) fn birth_time(path: &Path) -> Option<std::time::SystemTime> {
    path.symlink_metadata().ok()?.created().ok()
}
