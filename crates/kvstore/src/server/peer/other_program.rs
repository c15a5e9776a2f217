//! Tells other programs apart that listen where a server of the cluster should. Without a word on
//! it the others would wait for that server, and no operator would know why.

use std::fmt;

/// What answered a dial and is no kvctl server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::server) enum OtherProgram {
    Http,
    Tls,
    Ssh,
    Unrecognised,
}

impl OtherProgram {
    /// Recognises a program by the first bytes that it sent.
    pub(super) fn recognise(first: &[u8]) -> Self {
        match first {
            // The status line of HTTP/1, or the settings with which HTTP/2 begins.
            [b'H', b'T', b'T', b'P', b'/', ..] | [0, 0, _, 4, 0, 0, 0, 0, 0, ..] => Self::Http,
            // An alert or a handshake, and the version.
            [0x15 | 0x16, 3, 0..=4, ..] => Self::Tls,
            [b'S', b'S', b'H', b'-', ..] => Self::Ssh,
            _ => Self::Unrecognised,
        }
    }
}

impl fmt::Display for OtherProgram {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Http => "an HTTP server",
            Self::Tls => "a TLS server",
            Self::Ssh => "an SSH server",
            Self::Unrecognised => "a program other than kvctl",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::OtherProgram::{self, Http, Ssh, Tls, Unrecognised};

    #[test]
    fn programs_are_recognised_by_how_they_begin() {
        let cases: [(&[u8], OtherProgram); 7] = [
            (b"HTTP/1.1 400 Bad Request\r\n", Http),
            (&[0, 0, 18, 4, 0, 0, 0, 0, 0, 0, 3], Http),
            (&[0x15, 3, 1, 0, 2, 2, 70], Tls),
            (b"SSH-2.0-OpenSSH_9.2\r\n", Ssh),
            (b"-ERR unknown command\r\n", Unrecognised),
            (b"HT", Unrecognised),
            (b"", Unrecognised),
        ];
        for (first, program) in cases {
            assert_eq!(OtherProgram::recognise(first), program, "{first:?}");
        }
    }
}
