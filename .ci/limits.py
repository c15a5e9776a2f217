"""Compares a stage's memory, disk space and threads with the limits in `.ci/run --help`."""

import os
import shutil
import subprocess
import time
from contextlib import suppress
from pathlib import Path
from subprocess import DEVNULL, PIPE

import processes

MIB = 1 << 20
GIB = 1 << 30
# Measuring a directory takes much longer than the other checks.
DISK_USAGE_SECONDS = 1


class SettingError(Exception):
    """An environment variable has an invalid value."""


def size(count: int) -> str:
    return f"{count // MIB} MiB"


class Limit:
    """A number that an environment variable can override. Sizes are stored in bytes."""

    def __init__(self, variable: str, default: int) -> None:
        unit = MIB if variable.endswith("_MIB") else 1
        text = os.environ.get(variable) or str(default // unit)
        if not text.isdecimal():
            raise SettingError(f"{variable} must be a whole number, not {text!r}")
        self.value = int(text) * unit
        self.setting = f"{variable}={text}"


def meminfo(field: str) -> int:
    words = Path("/proc/meminfo").read_text().split()
    return int(words[words.index(f"{field}:") + 1]) * 1024


def total_memory() -> int:
    """Returns the memory of the machine, or of the container if that is less."""
    sizes = [meminfo("MemTotal")]
    for name in ("memory.max", "memory/memory.limit_in_bytes"):
        with suppress(OSError, ValueError):
            sizes.append(int(Path("/sys/fs/cgroup", name).read_text()))
    return min(sizes)


class DiskUsage:
    """Runs `du` in the background, so that a large directory does not delay the other checks."""

    def __init__(self, paths: list[Path]) -> None:
        self.command = ["du", "--summarize", "--total", "--one-file-system", "--block-size=1"]
        self.command += map(str, paths)
        self.child: subprocess.Popen[bytes] | None = None
        self.next_start = 0.0
        self.used = 0

    def latest(self) -> int:
        if self.child is None and time.monotonic() >= self.next_start:
            self.child = subprocess.Popen(self.command, stdout=PIPE, stderr=DEVNULL)
        elif self.child is not None and self.child.poll() is not None:
            # `du` fails if a file disappears, but still prints the total in its last line.
            if lines := self.child.communicate()[0].splitlines():
                self.used = int(lines[-1].split()[0])
            self.child, self.next_start = None, time.monotonic() + DISK_USAGE_SECONDS
        return self.used


class Monitor:
    """The limits of a stage identify the stage that is at fault. The reserves protect the machine
    from what those limits miss, such as builds, unlinked files and the sum of several stages.
    """

    def __init__(self, log: Path, scratch: Path) -> None:
        self.memory = Limit("CI_STAGE_MEMORY_MIB", total_memory() // 2)
        self.disk = Limit("CI_STAGE_DISK_MIB", 16 * GIB)
        self.threads = Limit("CI_STAGE_THREADS", 8192)
        self.free_memory = Limit("CI_FREE_MEMORY_MIB", min(total_memory() // 10, 4 * GIB))
        self.free_disk = Limit("CI_FREE_DISK_MIB", 2 * GIB)
        self.peak_memory = 0
        self.disk_usage = DiskUsage([log, scratch])
        # The home directory has the caches of cargo, Go and the interop suites.
        directories = [log.parent, scratch.parent, Path.cwd(), Path.home()]
        self.directories = [path.resolve() for path in directories if os.access(path, os.W_OK)]

    def violation(self) -> str | None:
        """Returns why the stage must be killed, if it must."""
        return self.check_processes() or self.check_disk()

    def check_processes(self) -> str | None:
        running = processes.descendants()
        sizes = [(process.memory(), process.name) for process in running]
        memory = sum(count for count, _ in sizes)
        self.peak_memory = max(self.peak_memory, memory)
        if memory > self.memory.value:
            count, name = max(sizes)
            usage = f"used {size(memory)}, of which {name} used {size(count)}"
            return f"memory limit: {usage} ({self.memory.setting})"
        if (free := meminfo("MemAvailable")) < self.free_memory.value:
            usage = f"{size(free)} are available, and this stage used {size(memory)}"
            return f"low memory: {usage} ({self.free_memory.setting})"
        if (threads := sum(process.threads for process in running)) > self.threads.value:
            return f"thread limit: ran {threads} threads ({self.threads.setting})"
        return None

    def check_disk(self) -> str | None:
        for directory in self.directories:
            if (free := shutil.disk_usage(directory).free) < self.free_disk.value:
                return f"low disk space: {directory} has {size(free)} ({self.free_disk.setting})"
        if (used := self.disk_usage.latest()) > self.disk.value:
            return f"disk limit: {size(used)} of temporary files and output ({self.disk.setting})"
        return None
