//! Notifies the service manager that started a server, as `sd_notify(3)` describes it: systemd
//! considers a unit with `Type=notify` started when the server has sent `READY=1`. Without
//! `NOTIFY_SOCKET` nothing is sent.
//!
//! The crate `sd-notify` 0.5 is not used, because it cannot send to an abstract socket, which the
//! protocol allows.

use std::ffi::OsStr;
use std::io;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use kvstore::server::Event;
use raft::node;
use rustix::time::{ClockId, clock_gettime};

use crate::platform;

/// How often a server that is reading its log asks for more time than the unit allows for a start.
/// There is no limit to that: a long log takes long.
const EXTEND_EVERY: Duration = Duration::from_secs(10);

/// How much time it asks for: enough even if several of these messages are late.
const EXTEND_BY: Duration = Duration::from_secs(60);

/// How long the end of the process waits for the manager to take the last messages.
const END_TIMEOUT: Duration = Duration::from_secs(1);

/// Messages that wait to be sent. If the manager takes none, later ones are dropped.
const MESSAGES_MAX: usize = 64;

/// When a server counts as started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StartedWhen {
    /// It accepts connections.
    Listening,
    /// It can serve requests, which takes a quorum. Units that were written for etcd expect this.
    Ready,
}

/// The service manager that started this process and asked to be notified.
pub(super) struct ServiceManager {
    /// `None` once it was told everything.
    messages: Mutex<Option<SyncSender<String>>>,
    /// Ends when all messages are sent.
    sent: Mutex<Receiver<()>>,
    /// Whether `READY=1` is withheld until `on_ready`.
    awaits_readiness: AtomicBool,
}

impl ServiceManager {
    /// The manager whose socket `NOTIFY_SOCKET` names.
    ///
    /// # Errors
    /// The name is not one that can be used, so the manager will wait in vain.
    pub(super) fn from_environment(
        started_when: StartedWhen,
    ) -> Result<Option<ServiceManager>, String> {
        let Some(name) = std::env::var_os("NOTIFY_SOCKET").filter(|name| !name.is_empty()) else {
            return Ok(None);
        };
        ServiceManager::at(&name, started_when).map(Some).map_err(|error| {
            format!("cannot notify the service manager at {name:?} (NOTIFY_SOCKET): {error}")
        })
    }

    fn at(name: &OsStr, started_when: StartedWhen) -> io::Result<ServiceManager> {
        let address = address(name)?;
        let socket = UnixDatagram::unbound()?;
        let (messages, queued) = mpsc::sync_channel(MESSAGES_MAX);
        // A manager that is busy makes the sender wait, and the server must not.
        let (is_sending, sent) = mpsc::channel();
        thread::spawn(move || {
            send_all(&socket, &address, &queued);
            drop(is_sending);
        });
        let awaits_readiness = AtomicBool::new(started_when == StartedWhen::Ready);
        Ok(ServiceManager {
            messages: Mutex::new(Some(messages)),
            sent: Mutex::new(sent),
            awaits_readiness,
        })
    }

    /// Passes on what a manager needs to know, or shows to a person who asks it.
    pub(super) fn on_event(&self, event: &Event) {
        self.send(match (event, self.awaits_readiness.load(Ordering::Relaxed)) {
            (Event::Listening { .. }, true) => vec![format!("STATUS={}", one_line(event))],
            (Event::ReloadRequested { .. }, true) => Vec::new(),
            _ => messages(event),
        });
    }

    /// Reports that the server can serve requests.
    pub(super) fn on_ready(&self, status: &str) {
        self.awaits_readiness.store(false, Ordering::Relaxed);
        self.send(vec![format!("{READY}\nSTATUS={status}")]);
    }

    fn send(&self, messages: Vec<String>) {
        let queue = self.messages.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(queue) = queue.as_ref() else { return };
        for message in messages {
            // The queue is full only if the manager has read nothing for long.
            let _ = queue.try_send(message);
        }
    }

    /// Waits until every message is sent, since the process is about to end, but not for long.
    pub(super) fn end(&self) {
        drop(self.messages.lock().unwrap_or_else(PoisonError::into_inner).take());
        let sent = self.sent.lock().unwrap_or_else(PoisonError::into_inner);
        let _ = sent.recv_timeout(END_TIMEOUT);
    }
}

/// A socket's address: that of a file, or a name behind an `@`.
fn address(name: &OsStr) -> io::Result<SocketAddr> {
    match name.to_str().and_then(|name| name.strip_prefix('@')) {
        Some(name) => platform::abstract_address(name),
        None if Path::new(name).is_absolute() => SocketAddr::from_pathname(name),
        None => {
            Err(io::Error::new(io::ErrorKind::Unsupported, "expected an absolute path or @name"))
        }
    }
}

/// Sends what is queued, and asks for more time until the server has started.
fn send_all(socket: &UnixDatagram, address: &SocketAddr, queued: &Receiver<String>) {
    let extension = format!("EXTEND_TIMEOUT_USEC={}", EXTEND_BY.as_micros());
    let mut next = format!("{extension}\nSTATUS=reading the log");
    let mut is_starting = true;
    loop {
        // An error means that the manager is gone, and needs no notification.
        let _ = socket.send_to_addr(next.as_bytes(), address);
        is_starting &= !next.starts_with(READY);
        let received = match is_starting {
            true => queued.recv_timeout(EXTEND_EVERY),
            false => queued.recv().map_err(|_| RecvTimeoutError::Disconnected),
        };
        next = match received {
            Ok(message) => message,
            Err(RecvTimeoutError::Timeout) => extension.clone(),
            Err(RecvTimeoutError::Disconnected) => return,
        };
    }
}

/// The server has started, or has reloaded.
const READY: &str = "READY=1";

/// The messages to the manager about an event.
fn messages(event: &Event) -> Vec<String> {
    let status = match event {
        // A server may wait for others for as long as it takes; it has started by then.
        Event::Listening { .. } => return vec![format!("{READY}\nSTATUS={}", one_line(event))],
        Event::Stopping => return vec!["STOPPING=1\nSTATUS=stopping".to_owned()],
        // A unit with `Type=notify-reload` waits for both.
        Event::ReloadRequested { .. } => {
            let now = clock_gettime(ClockId::Monotonic);
            let now_us = now.tv_sec * 1_000_000 + now.tv_nsec / 1_000;
            return vec![format!("RELOADING=1\nMONOTONIC_USEC={now_us}"), READY.to_owned()];
        }
        Event::Waiting { .. }
        | Event::Stuck { .. }
        | Event::Seeking { .. }
        | Event::Joining { .. } => one_line(event),
        Event::Raft { event: node::Event::BecameLeader { term, .. }, .. } => {
            format!("leader in term {term}")
        }
        Event::Raft { event: node::Event::BecameFollower { term, leader, .. }, .. } => match leader
        {
            Some(leader) => format!("following {leader} in term {term}"),
            None => format!("no leader in term {term}"),
        },
        _ => return Vec::new(),
    };
    vec![format!("STATUS={status}")]
}

/// The text of an event without the columns that it has among others.
fn one_line(event: &Event) -> String {
    event.to_string().split_whitespace().collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use super::*;

    fn receive(socket: &UnixDatagram) -> String {
        let mut buffer = [0; 512];
        let length = socket.recv(&mut buffer).unwrap();
        String::from_utf8(buffer[..length].to_vec()).unwrap()
    }

    fn listening() -> Event {
        let address = "127.0.0.1:10000".to_owned();
        let listens_on = vec![address.parse().unwrap()];
        Event::Listening { address, listens_on, data: "data/s1".into() }
    }

    fn tells_when_it_listens(name: &OsStr, socket: &UnixDatagram) {
        let manager = ServiceManager::at(name, StartedWhen::Listening).unwrap();
        let first = receive(socket);
        assert!(first.starts_with("EXTEND_TIMEOUT_USEC=60000000\n"), "{first}");
        manager.on_event(&listening());
        let ready = "READY=1\nSTATUS=listening on 127.0.0.1:10000, data directory data/s1";
        assert_eq!(receive(socket), ready);
        manager.on_event(&Event::ReloadRequested { signal: "SIGHUP".into() });
        let reloading = receive(socket);
        assert!(reloading.starts_with("RELOADING=1\nMONOTONIC_USEC="), "{reloading}");
        assert_eq!(receive(socket), "READY=1");
        manager.on_event(&Event::Stopping);
        assert_eq!(receive(socket), "STOPPING=1\nSTATUS=stopping");
    }

    #[test]
    fn a_manager_is_told_at_a_path() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("notify");
        tells_when_it_listens(path.as_os_str(), &UnixDatagram::bind(&path).unwrap());
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_manager_is_told_under_an_abstract_name() {
        let name = format!("kvctl-test-{}", std::process::id());
        let socket = UnixDatagram::bind_addr(&platform::abstract_address(&name).unwrap()).unwrap();
        tells_when_it_listens(&OsString::from(format!("@{name}")), &socket);
    }

    #[test]
    fn a_name_that_cannot_be_used_is_said() {
        for name in ["vsock:2:1234", "notify", "/", &"/long".repeat(40)] {
            let manager = ServiceManager::at(OsStr::new(name), StartedWhen::Listening);
            assert!(manager.is_err() || name == "/", "{name}");
        }
    }
}
