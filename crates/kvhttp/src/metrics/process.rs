//! The standard `process_*` metrics. They are read from `/proc`, and omitted without it.

use std::fmt;
use std::fs;

use super::family::Families;
use super::family::Sample::{Counter, FloatGauge, Gauge, Seconds};

/// The unit of the times in `/proc`. Linux fixes it, whatever the kernel's own tick rate is.
const TICKS_PER_SECOND: f64 = 100.0;

pub(super) fn encode(out: &mut Families<'_>) -> fmt::Result {
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    let (stat, status) = (read("/proc/self/stat"), read("/proc/self/status"));
    // The fields are numbered as in proc(5). The second is a name that can contain anything.
    let seconds = |field: usize| {
        let ticks = stat.rsplit_once(')')?.1.split_whitespace().nth(field - 3)?;
        Some(ticks.parse::<f64>().ok()? / TICKS_PER_SECOND)
    };
    let cpu = seconds(14).zip(seconds(15)).map(|(user, system)| Seconds(user + system));
    let boot = number_after(&read("/proc/stat"), "btime");
    let start = boot.zip(seconds(22)).map(|(boot, start)| FloatGauge(boot as f64 + start));
    let memory = |name| number_after(&status, name).map(|kib| Gauge(kib.saturating_mul(1024)));
    let (limits, files) = (read("/proc/self/limits"), open_files().map(Gauge));
    // The limit is usually the word "unlimited".
    let memory_max = number_after(&limits, "Max address space").unwrap_or(u64::MAX);
    let memory_max = (!limits.is_empty()).then_some(FloatGauge(memory_max as f64));
    let netstat = read("/proc/self/net/netstat");
    let traffic = |name| ip_statistic(&netstat, name).map(Counter);
    let files_max = number_after(&limits, "Max open files").map(Gauge);
    let metrics = [
        ("process_cpu_seconds", "User and system CPU time.", cpu),
        ("process_start_time_seconds", "When the process started, in Unix time.", start),
        ("process_resident_memory_bytes", "Resident memory.", memory("VmRSS:")),
        ("process_virtual_memory_bytes", "Virtual memory.", memory("VmSize:")),
        ("process_open_fds", "Open file descriptors.", files),
        ("process_max_fds", "The limit on open file descriptors.", files_max),
        ("process_virtual_memory_max_bytes", "The limit on virtual memory.", memory_max),
        (
            "process_network_receive_bytes",
            "IPv4 bytes received in the network namespace.",
            traffic("InOctets"),
        ),
        (
            "process_network_transmit_bytes",
            "IPv4 bytes sent in the network namespace.",
            traffic("OutOctets"),
        ),
        ("os_fd_used", "Open file descriptors.", files),
        ("os_fd_limit", "The limit on open file descriptors.", files_max),
    ];
    let mut known = metrics.into_iter().filter_map(|(name, help, it)| Some((name, help, it?)));
    known.try_for_each(|(name, help, sample)| out.one(name, help, sample))
}

/// The first number on the line that starts with `name`.
fn number_after(text: &str, name: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
    rest.split_whitespace().next()?.parse().ok()
}

/// The file has a line of names, followed by a line of their values.
fn ip_statistic(netstat: &str, name: &str) -> Option<u64> {
    let mut lines = netstat.lines().filter_map(|line| line.strip_prefix("IpExt:"));
    let column = lines.next()?.split_whitespace().position(|it| it == name)?;
    lines.next()?.split_whitespace().nth(column)?.parse().ok()
}

fn open_files() -> Option<u64> {
    const DIRECTORY: &str = "/proc/self/fd";
    // Since Linux 6.2 the size is the number of entries, which saves listing thousands of them.
    match fs::metadata(DIRECTORY).ok()?.len() {
        0 => Some(fs::read_dir(DIRECTORY).ok()?.count() as u64),
        count => Some(count),
    }
}
