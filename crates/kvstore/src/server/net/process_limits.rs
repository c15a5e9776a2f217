//! The limits of the system on a process that a server may exceed: its open files, its memory and
//! the size of a file. The limit on client connections follows from the first two. The server warns
//! of low limits at its start, before a client or a write fails.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::memory_limit;

/// Connections beyond the limit on clients, which serve only health checks and administration.
pub(super) const RESERVE_CONNECTIONS_MAX: u32 = 64;

/// Connections beyond the limit on clients that other members relay.
pub(super) const RELAYED_CONNECTIONS_MAX: u32 = 64;

/// Connections beyond the clients' that have not said what they are.
pub(super) const PENDING_HANDSHAKES_MAX: u32 = 32;

/// Connections of servers of the cluster: several of each, since a lost one may be noticed late.
pub(super) const MEMBER_CONNECTIONS_MAX: u32 = 128;

/// Connections of servers that are in no list: they may come to be, and no more is known of them.
pub(super) const UNKNOWN_SERVER_CONNECTIONS_MAX: u32 = 64;

/// All of these, beside the clients' own.
const OTHER_CONNECTIONS_MAX: u32 = RESERVE_CONNECTIONS_MAX
    + RELAYED_CONNECTIONS_MAX
    + PENDING_HANDSHAKES_MAX
    + MEMBER_CONNECTIONS_MAX
    + UNKNOWN_SERVER_CONNECTIONS_MAX;

/// Files that no client's connection may take: those of the log and of the links, and the places
/// of other connections.
const RESERVED_FILES: u64 = 64 + OTHER_CONNECTIONS_MAX as u64;

/// Open value files take up to an eighth of the file limit, and at most this many descriptors.
const VALUE_FILES_MAX: u64 = 256;

/// The memory of the machine for each client connection of the default limit. A TLS connection with
/// a watch uses about half of it, so a server at the limit has the rest for its data.
const MEMORY_BYTES_PER_CLIENT: u64 = 96 << 10;

/// The default limit is at least this if the file limit allows it, and the server warns otherwise.
const DEFAULT_CLIENTS_MIN: u32 = 4096;

/// Connections to the metrics listener. They do not count as clients, so that probes work on a
/// server that is at its limit, and cannot bring it there.
const METRICS_CONNECTIONS_MAX: u32 = 32;

/// The descriptors of a tokio runtime: two for its poller, one to wake it, and one for signals.
const FILES_PER_IO_THREAD: u64 = 4;

/// How many clients may be connected at a time. Each connection is an open file, and the log, the
/// links to other servers and their connections need some too, and must never lack them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ClientLimit {
    pub(crate) clients_max: u32,
    /// `[limits] connections`.
    configured: Option<u32>,
    /// The limit if there were enough files.
    wanted: u32,
    /// How many files this process may open.
    open_files_max: u64,
    /// How many of them are neither for clients nor for value files.
    reserved: u64,
}

/// Lets this process open as many files as it may, or else `needed`.
pub fn raise_file_limit(needed: u64) {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    // A refusal leaves the limit as it was. Some systems refuse "unlimited" only.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).or_else(|_| {
        let current = Some(needed.max(current.unwrap_or_default()));
        setrlimit(Resource::Nofile, Rlimit { current, maximum })
    });
}

impl ClientLimit {
    /// The limit of this process, which first asks for as many files as it may have.
    pub(crate) fn of_process(
        configured: Option<u32>,
        io_threads: u16,
        metrics: Option<Self>,
    ) -> Self {
        let reserved = RESERVED_FILES
            + FILES_PER_IO_THREAD * u64::from(io_threads)
            + metrics.map_or(0, |metrics| metrics.clients_max.into());
        let needed = configured.unwrap_or(DEFAULT_CLIENTS_MIN);
        raise_file_limit(u64::from(needed) + reserved + VALUE_FILES_MAX);
        let open_files_max = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        Self::derive(configured, memory_limit::limit_bytes(), open_files_max, reserved)
    }

    /// The limit of the metrics listener.
    pub(crate) fn of_metrics() -> Self {
        Self::fixed(METRICS_CONNECTIONS_MAX)
    }

    /// A limit that does not depend on the process.
    pub(super) fn fixed(clients_max: u32) -> Self {
        Self::derive(Some(clients_max), None, u64::MAX, 0)
    }

    fn derive(
        configured: Option<u32>,
        memory_bytes: Option<u64>,
        open_files_max: u64,
        reserved: u64,
    ) -> Self {
        let count = |number: u64| u32::try_from(number).unwrap_or(u32::MAX);
        let by_memory = memory_bytes.map_or(u32::MAX, |it| count(it / MEMORY_BYTES_PER_CLIENT));
        let wanted = configured.unwrap_or(by_memory.max(DEFAULT_CLIENTS_MIN));
        let value_files = VALUE_FILES_MAX.min(open_files_max / 8);
        let by_files = count(open_files_max.saturating_sub(reserved + value_files).max(1));
        Self { clients_max: wanted.min(by_files), configured, wanted, open_files_max, reserved }
    }

    /// How many there can be, in words.
    fn clients(&self) -> String {
        match self.clients_max {
            1 => "1 client".to_owned(),
            count => format!("{count} clients"),
        }
    }

    /// What to say at the start, where the file limit allows too few clients.
    pub(crate) fn warning(&self) -> Option<String> {
        let Self { clients_max, configured, open_files_max, reserved, .. } = self;
        let expected = configured.unwrap_or(DEFAULT_CLIENTS_MIN);
        let needed = u64::from(expected) + reserved + VALUE_FILES_MAX;
        (*clients_max < expected).then(|| {
            format!(
                "at most {} can connect instead of {expected}, because the open file limit is \
                 {open_files_max}; start the server with `ulimit -n {needed}` or more (systemd: \
                 LimitNOFILE={needed}), or set [limits] connections = {clients_max}",
                self.clients()
            )
        })
    }

    /// Why a client is refused when all places are taken.
    pub(crate) fn refusal(&self) -> String {
        let (clients, open_files_max) = (self.clients(), self.open_files_max);
        let (cause, remedy) = match self.configured {
            _ if self.clients_max < self.wanted => (
                format!("the open file limit of {open_files_max} allows only {clients}"),
                "restart the server with a higher `ulimit -n`",
            ),
            Some(_) => (format!("the limit is {clients}"), "raise [limits] connections"),
            None => (
                format!("the server's memory allows only {clients}"),
                "add memory or set [limits] connections",
            ),
        };
        format!("too many connections: {cause}; close some connections, or {remedy}")
    }
}

/// What to say at the start, where files may not grow as they need to.
pub(crate) fn file_size_warning() -> Option<String> {
    let maximum = getrlimit(Resource::Fsize).maximum;
    // A refusal leaves the limit as it was.
    let _ = setrlimit(Resource::Fsize, Rlimit { current: maximum, maximum });
    let bytes_max = getrlimit(Resource::Fsize).current?;
    Some(format!(
        "the file size limit of this process is {bytes_max} bytes, which log segments and \
         snapshots may exceed; start the server with `ulimit -f unlimited` (systemd: \
         LimitFSIZE=infinity)"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(configured: Option<u32>, memory_mib: u64, open_files_max: u64) -> ClientLimit {
        ClientLimit::derive(configured, Some(memory_mib << 20), open_files_max, RESERVED_FILES)
    }

    #[test]
    fn the_limit_follows_the_scarcer_resource_and_the_refusal_names_it() {
        for (limit, clients_max, cause) in [
            (limit(None, 16 << 10, 65_536), 64_864, "`ulimit -n`"),
            (limit(None, 3 << 10, 1 << 20), 32_768, "memory"),
            (limit(None, 128, 1 << 20), 4096, "memory"),
            (limit(Some(50_000), 128, 1 << 20), 50_000, "raise [limits] connections"),
        ] {
            assert_eq!((limit.clients_max, limit.warning()), (clients_max, None));
            assert!(limit.refusal().contains(cause), "{}", limit.refusal());
        }
    }

    #[test]
    fn both_remedies_of_the_warning_end_it() {
        let warning = limit(None, 1024, 1024).warning().unwrap();
        assert!(warning.contains("= 480") && warning.contains("ulimit -n 4768"), "{warning}");
        assert_eq!(limit(None, 1024, 4768).warning(), None);
        assert_eq!(limit(Some(480), 1024, 1024).warning(), None);
        assert!(limit(Some(10_000), 1024, 8192).warning().is_some());
    }

    #[test]
    fn one_client_fits_whatever_the_system_says() {
        let warning = limit(None, 1024, 100).warning().unwrap();
        assert!(warning.starts_with("at most 1 client can connect"), "{warning}");
    }
}
