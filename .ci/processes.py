"""Reads the ancestors and descendants of this process from /proc."""

import os
from collections import defaultdict
from contextlib import suppress
from typing import NamedTuple


class Process(NamedTuple):
    pid: int
    parent: int
    name: str
    threads: int

    def memory(self) -> int:
        """Returns the bytes that the kernel cannot discard, which excludes mapped files."""
        lines = read(self.pid, "status").split(b"\n")
        fields = (b"RssAnon:", b"RssShmem:", b"VmSwap:")
        return sum(int(line.split()[1]) * 1024 for line in lines if line.startswith(fields))


def read(pid: int, name: str) -> bytes:
    """Returns no bytes if the process has exited."""
    with suppress(OSError), open(f"/proc/{pid}/{name}", "rb", buffering=0) as file:
        return file.read()
    return b""


def find(pid: int) -> Process | None:
    name, _, rest = read(pid, "stat").partition(b"(")[2].rpartition(b")")
    if not (fields := rest.split()):
        return None
    return Process(pid, int(fields[1]), name.decode(errors="replace"), int(fields[17]))


def descendants() -> list[Process]:
    """Returns parents before their children."""
    children: dict[int, list[Process]] = defaultdict(list)
    for entry in os.listdir("/proc"):
        if entry.isdigit() and (process := find(int(entry))):
            children[process.parent].append(process)
    found = children.pop(os.getpid(), [])
    for parent in found:
        found.extend(children.pop(parent.pid, []))
    return found


def is_ancestor(pid: int) -> bool:
    """Returns false as soon as that process, or one between it and this process, has exited."""
    process = find(os.getpid())
    while process and process.parent != pid:
        process = find(process.parent)
    return process is not None
