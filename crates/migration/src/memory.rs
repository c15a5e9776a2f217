//! How much memory this process can use.

use std::fs;

/// The memory of the machine, or the limit of this process's control group if that is lower.
pub fn limit_bytes() -> Option<u64> {
    let read = |path: &str| fs::read_to_string(path).ok();
    let kilobytes: u64 = read("/proc/meminfo")?.split_whitespace().nth(1)?.parse().ok()?;
    let limit = || {
        let groups = read("/proc/self/cgroup")?;
        let group = groups.lines().find_map(|line| line.strip_prefix("0::"))?;
        read(&format!("/sys/fs/cgroup{group}/memory.max"))?.trim().parse().ok()
    };
    Some(limit().unwrap_or(u64::MAX).min(kilobytes << 10))
}
