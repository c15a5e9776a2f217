//! Lets a connection on a long link have more data in flight.
//!
//! A TCP connection carries at most one send buffer per round trip. Linux grows that buffer by
//! itself up to `tcp_wmem`, which is 4 MiB by default, but a program may request twice `wmem_max`.
//! A request ends the automatic growth, so it is made only when that has reached its limit.

use std::ops::Range;
use std::sync::LazyLock;
use std::{fs, io};

use rustix::net::sockopt::{set_socket_send_buffer_size, socket_send_buffer_size};
use tokio::net::TcpStream;

/// No replication window is larger than this.
const BYTES_MAX: usize = 32 << 20;

/// The sizes from the limit of the automatic growth up to that of a request.
static GAIN: LazyLock<Option<Range<usize>>> = LazyLock::new(|| {
    let automatic_max = last_number_in("/proc/sys/net/ipv4/tcp_wmem")?;
    let requested_max = last_number_in("/proc/sys/net/core/wmem_max")?.saturating_mul(2);
    Some(automatic_max..requested_max.min(BYTES_MAX))
});

fn last_number_in(path: &str) -> Option<usize> {
    fs::read_to_string(path).ok()?.split_whitespace().last()?.parse().ok()
}

/// Call this for a socket whose send buffer is full.
pub(super) fn enlarge(socket: &TcpStream) -> io::Result<()> {
    GAIN.as_ref().map_or(Ok(()), |gain| enlarge_within(socket, gain))
}

fn enlarge_within(socket: &TcpStream, gain: &Range<usize>) -> io::Result<()> {
    if gain.contains(&socket_send_buffer_size(socket)?) {
        // The kernel doubles the request.
        set_socket_send_buffer_size(socket, gain.end / 2)?;
    }
    Ok(())
}

#[cfg(target_os = "linux")]
#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn only_a_buffer_that_has_stopped_growing_is_enlarged() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let socket = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        set_socket_send_buffer_size(&socket, 20_000).unwrap();
        let cases = [(50_000..80_000, 40_000), (20_000..30_000, 40_000), (40_000..80_000, 80_000)];
        for (gain, expected) in cases {
            enlarge_within(&socket, &gain).unwrap();
            assert_eq!(socket_send_buffer_size(&socket).unwrap(), expected, "{gain:?}");
        }
    }
}
