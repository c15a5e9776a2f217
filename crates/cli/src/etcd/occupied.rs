//! Waits while another process has the data directory, as etcd does. A Deployment starts its new
//! Pod on the same volume before it stops the old one.

use std::fs::{File, TryLockError};
use std::io::{self, Write};
use std::net::TcpListener;
use std::path::PathBuf;
use std::time::Duration;

use kvstore::server::layout::Layout;
use tokio::time::sleep;

use super::cluster::data_directory;
use super::settings::Settings;
use super::urls::PeerListeners;
use crate::failure::Failure;
use crate::runtime::block_on;
use crate::signals::{EarlySignals, ServerSignal, ServerSignals};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns false if a signal has ended the wait.
pub(super) fn wait_for_directory(settings: &Settings) -> Result<bool, Failure> {
    let Some(lock) = held_lock(settings) else { return Ok(true) };
    // etcd takes its ports first, so a second process on the same host fails at once.
    let is_taken =
        |address| TcpListener::bind(address).is_err_and(|it| it.kind() == io::ErrorKind::AddrInUse);
    if !settings.is_set("socket-reuse-port")
        && PeerListeners::new(settings)?.bound_addresses().into_iter().any(is_taken)
    {
        return Ok(true);
    }
    block_on(async {
        let mut signals = ServerSignals::listen(EarlySignals::hold())?;
        // If stderr is gone, the user cannot be told.
        let _ = writeln!(
            io::stderr(),
            "warning: another process has locked {}; waiting for it to exit",
            lock.display()
        );
        while held_lock(settings).is_some() {
            tokio::select! {
                () = sleep(POLL_INTERVAL) => {}
                signal = signals.next() => if !matches!(signal, ServerSignal::Reload(_)) {
                    return Ok(false);
                },
            }
        }
        Ok(true)
    })
}

/// The file that etcd, a takeover or a server has locked.
fn held_lock(settings: &Settings) -> Option<PathBuf> {
    let data = data_directory(settings);
    let state = Layout::Member.locate(&data).unwrap_or_else(|_| data.clone());
    let files = [data.join("member/snap/db"), data.join("member/etcd/snap/db"), state.join("LOCK")];
    files.into_iter().filter(|path| path.is_file()).find(|path| {
        File::open(path)
            .is_ok_and(|it| matches!(it.try_lock_shared(), Err(TryLockError::WouldBlock)))
    })
}
