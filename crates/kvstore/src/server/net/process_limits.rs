//! The limits of the system on a process that a server may exceed: the number of open files and the
//! size of a file. The server warns of them at its start, before a client or a write fails.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Connections beyond the clients' that have not said what they are.
pub(super) const PENDING_HANDSHAKES_MAX: u32 = 32;

/// Connections of servers of the cluster: several of each, since a lost one may be noticed late.
pub(super) const MEMBER_CONNECTIONS_MAX: u32 = 128;

/// Connections of servers that are in no list: they may come to be, and no more is known of them.
pub(super) const UNKNOWN_SERVER_CONNECTIONS_MAX: u32 = 64;

/// All of these, beside the clients' own.
const OTHER_CONNECTIONS_MAX: u32 =
    PENDING_HANDSHAKES_MAX + MEMBER_CONNECTIONS_MAX + UNKNOWN_SERVER_CONNECTIONS_MAX;

/// Files that no client's connection may take: those of the log and of the links, and the places
/// of other connections.
const RESERVED_FILES: u64 = 64 + OTHER_CONNECTIONS_MAX as u64;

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
    /// What the configuration allows.
    configured: u32,
    /// How many files this process may open.
    open_files_max: u64,
    /// How many of them are not for clients.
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
    pub(crate) fn of_process(configured: u32, io_threads: u16, metrics: Option<Self>) -> Self {
        let reserved = RESERVED_FILES
            + FILES_PER_IO_THREAD * u64::from(io_threads)
            + metrics.map_or(0, |metrics| metrics.clients_max.into());
        raise_file_limit(u64::from(configured) + reserved);
        let open_files_max = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        Self::reserving(reserved, configured, open_files_max)
    }

    /// The limit of the metrics listener.
    pub(crate) fn of_metrics() -> Self {
        Self::reserving(0, METRICS_CONNECTIONS_MAX, u64::MAX)
    }

    /// The limit where a process may open so many files.
    #[cfg(test)]
    pub(crate) fn new(configured: u32, open_files_max: u64) -> Self {
        Self::reserving(RESERVED_FILES, configured, open_files_max)
    }

    fn reserving(reserved: u64, configured: u32, open_files_max: u64) -> Self {
        let left = open_files_max.saturating_sub(reserved).max(1);
        let clients_max = configured.min(u32::try_from(left).unwrap_or(u32::MAX));
        Self { clients_max, configured, open_files_max, reserved }
    }

    /// How many there can be, in words.
    fn clients(&self) -> String {
        match self.clients_max {
            1 => "1 client".to_owned(),
            count => format!("{count} clients"),
        }
    }

    fn is_short_of_files(&self) -> bool {
        self.clients_max < self.configured
    }

    /// What to say at the start, where fewer clients fit than the configuration allows.
    pub(crate) fn warning(&self) -> Option<String> {
        let Self { clients_max, configured, open_files_max, reserved } = self;
        let needed = u64::from(*configured) + reserved;
        self.is_short_of_files().then(|| {
            format!(
                "at most {} can connect instead of the configured {configured}, because the open \
                 file limit is {open_files_max}; start the server with `ulimit -n {needed}` \
                 (systemd: LimitNOFILE={needed}), or set [limits] connections = {clients_max}",
                self.clients()
            )
        })
    }

    /// Why a client is refused when all places are taken.
    pub(crate) fn refusal(&self) -> String {
        let (clients, open_files_max) = (self.clients(), self.open_files_max);
        match self.is_short_of_files() {
            true => format!(
                "too many connections: the open file limit of {open_files_max} allows only \
                 {clients}; close some connections, or restart the server with a higher `ulimit \
                 -n`"
            ),
            false => format!(
                "too many connections: the limit is {clients}; close some connections, or raise \
                 [limits] connections"
            ),
        }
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

    #[test]
    fn a_limit_of_open_files_is_named_where_it_counts() {
        let limit = ClientLimit::new(4096, 1024);
        assert_eq!(limit.clients_max, 736);
        let warning = limit.warning().unwrap();
        assert!(warning.contains("736 clients") && warning.contains("ulimit -n 4384"), "{warning}");
        assert!(limit.refusal().contains("`ulimit -n`"), "{}", limit.refusal());
        // What the warning asks for is enough.
        assert_eq!(ClientLimit::new(4096, 4384).warning(), None);
        assert_eq!(ClientLimit::new(736, 1024).warning(), None);

        let enough = ClientLimit::new(4096, u64::MAX);
        assert_eq!((enough.clients_max, enough.warning()), (4096, None));
        assert!(enough.refusal().contains("[limits] connections"), "{}", enough.refusal());
    }

    #[test]
    fn one_client_fits_whatever_the_system_says() {
        let limit = ClientLimit::new(4096, 100);
        assert_eq!(limit.clients_max, 1);
        assert!(
            limit.warning().is_some_and(|text| text.starts_with("at most 1 client can connect"))
        );
    }
}
