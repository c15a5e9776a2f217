//! How much memory this process can use.

use std::fs;
use std::path::Path;
use std::sync::LazyLock;

/// The memory of the machine, or the limit of this process's control group if that is lower.
#[must_use]
pub fn limit_bytes() -> Option<u64> {
    static LIMIT: LazyLock<Option<u64>> =
        LazyLock::new(|| find_limit(&|path| fs::read_to_string(path).ok()));
    *LIMIT
}

/// The factor by which a server multiplies its limits on the memory for requests, responses and
/// watches: 1 for each 4 GiB that it can use, from 1 to 16.
#[must_use]
pub fn scale() -> u64 {
    limit_bytes().map_or(1, scale_of)
}

/// It rounds, because a machine reports a little less than its nominal memory.
fn scale_of(memory_bytes: u64) -> u64 {
    (memory_bytes.saturating_add(2 << 30) / (4 << 30)).clamp(1, 16)
}

fn find_limit(read: &dyn Fn(&Path) -> Option<String>) -> Option<u64> {
    let machine = read(Path::new("/proc/meminfo"))?;
    let kilobytes: u64 = machine.split_whitespace().nth(1)?.parse().ok()?;
    let groups = read(Path::new("/proc/self/cgroup")).unwrap_or_default();
    let mut files = Vec::new();
    for line in groups.lines() {
        // Above `memory.high`, the kernel throttles the process until it hardly runs.
        let (root, group, names) = match (line.strip_prefix("0::"), line.split_once(":memory:")) {
            (Some(group), _) => ("/sys/fs/cgroup", group, &["memory.max", "memory.high"][..]),
            (_, Some((_, group))) => {
                ("/sys/fs/cgroup/memory", group, &["memory.limit_in_bytes"][..])
            }
            _ => continue,
        };
        // A parent may have the limit, and a container may see its own group as the root.
        for parent in Path::new(group.trim_start_matches('/')).ancestors() {
            files.extend(names.iter().map(|name| Path::new(root).join(parent).join(name)));
        }
    }
    let limits = files.iter().filter_map(|file| read(file)?.trim().parse().ok());
    limits.chain([kilobytes << 10]).min()
}

#[cfg(test)]
mod tests {
    use super::{find_limit, scale_of};

    #[test]
    fn the_scale_follows_the_nominal_memory() {
        assert_eq!(
            [256, 3900, 7800, 15_700, 1 << 20].map(|mib| scale_of(mib << 20)),
            [1, 1, 2, 4, 16]
        );
    }

    #[test]
    fn the_lowest_limit_of_the_machine_and_the_groups_counts() {
        for (groups, file, expected) in [
            ("0::/pod/app", "/sys/fs/cgroup/pod/app/memory.max", 512),
            ("0::/pod/app", "/sys/fs/cgroup/pod/memory.max", 512),
            ("0::/pod/app", "/sys/fs/cgroup/pod/memory.high", 512),
            ("0::/", "/sys/fs/cgroup/memory.max", 512),
            ("3:cpu:/\n4:memory:/docker/a", "/sys/fs/cgroup/memory/memory.limit_in_bytes", 512),
            ("0::/pod/app", "/sys/fs/cgroup/other/memory.max", 8192),
        ] {
            let limit = find_limit(&|path| match path.to_str().unwrap() {
                "/proc/meminfo" => Some("MemTotal: 8 kB".to_owned()),
                "/proc/self/cgroup" => Some(groups.to_owned()),
                path => Some(if path == file { "512\n" } else { "max\n" }.to_owned()),
            });
            assert_eq!(limit, Some(expected), "{groups}, {file}");
        }
    }
}
