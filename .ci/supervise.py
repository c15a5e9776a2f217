"""Runs one stage of `.ci/run` within limits, and removes what the stage leaves behind.

Prints the stage's peak memory, or why it was killed. Exits with the stage's exit code, with KILLED
if the stage used too much of a resource, or with INTERRUPTED if the run has ended.

The limits are polled, which works for every user and in containers. A cgroup needs privileges and
does not limit disk space. `setrlimit` counts reserved memory, and a failed allocation could be
mistaken for the detection of an injected bug. A stage can exceed a limit between two polls. The
supervisor is written in Python so that it also limits the first build.
"""

import argparse
import ctypes
import os
import random
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path

import limits
import processes

SKIPPED = 77
KILLED = 124
INTERRUPTED = 130
POLL_SECONDS = 0.1
# An interrupted stage gets this long to run its own exit handlers.
GRACE_SECONDS = 5
# A process that waits for a broken device can survive SIGKILL.
KILL_SECONDS = 60
KEPT_LOG_BYTES = 16 * limits.MIB
PR_SET_PDEATHSIG = 1
PR_SET_CHILD_SUBREAPER = 36


def prctl(option: int, value: int) -> None:
    if ctypes.CDLL(None, use_errno=True).prctl(option, ctypes.c_ulong(value), 0, 0, 0) != 0:
        raise OSError(ctypes.get_errno(), "prctl failed")


def namespace_prefix(directories: list[Path]) -> list[str]:
    """Returns the words that run a command in new PID and mount namespaces, if permitted."""
    # Tests derive their addresses from their PIDs. A random first PID makes collisions unlikely.
    script = f"echo {random.randrange(1000, 30000)} >/proc/sys/kernel/ns_last_pid\n"
    # Files in /dev/shm would keep their memory after the stage is killed.
    if not any(directory.is_relative_to("/dev/shm") for directory in directories):
        script += "mount -t tmpfs -o size=4g tmpfs /dev/shm\n"
    # `exit` keeps the shell from replacing itself. As PID 1, it has to reap orphans.
    script += '"$@"; exit'
    prefix = ["unshare", "--pid", "--mount-proc", "--kill-child", "bash", "-c", script, "init"]
    with suppress(FileNotFoundError):
        if subprocess.run([*prefix, "true"], capture_output=True, check=False).returncode == 0:
            return prefix
    return []


class Stage:
    """A running stage. All descendants of this process belong to it."""

    def __init__(self, command: list[str], log: Path, scratch: Path, nice: int) -> None:
        def prepare() -> None:
            # A new session would escape `nice` on kernels that schedule sessions as groups.
            os.setpgid(0, 0)
            os.nice(nice)
            prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
            # If the stage allocates faster than it is polled, the kernel kills the stage first.
            with suppress(OSError):
                Path("/proc/self/oom_score_adj").write_text("1000")

        # A process that becomes a daemon stays a descendant, even without a namespace.
        prctl(PR_SET_CHILD_SUBREAPER, 1)
        self.exit_code: int | None = None
        with log.open("ab") as output:
            self.child = subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                env={**os.environ, "TMPDIR": str(scratch)},
                preexec_fn=prepare,  # noqa: PLW1509 (This program has no threads.)
            )

    def reap(self) -> bool:
        """Collects the processes that have exited. Returns whether any others remain."""
        with suppress(ChildProcessError):
            while True:
                pid, status = os.waitpid(-1, os.WNOHANG)
                if pid == 0:
                    return True
                if pid == self.child.pid and self.exit_code is None:
                    code = self.child.returncode = os.waitstatus_to_exitcode(status)
                    self.exit_code = code if code >= 0 else 128 - code
        return False

    def send(self, number: signal.Signals) -> None:
        for process in processes.descendants():
            with suppress(ProcessLookupError, PermissionError):
                os.kill(process.pid, number)

    def terminate(self, monitor: limits.Monitor) -> None:
        self.send(signal.SIGTERM)
        deadline = time.monotonic() + GRACE_SECONDS
        while self.reap() and time.monotonic() < deadline and not monitor.violation():
            time.sleep(POLL_SECONDS)

    def kill(self) -> None:
        deadline = time.monotonic() + KILL_SECONDS
        while self.reap():
            if time.monotonic() > deadline:
                raise TimeoutError(f"cannot kill these processes: {processes.descendants()}")
            self.send(signal.SIGKILL)
            time.sleep(POLL_SECONDS / 10)


def supervise(arguments: argparse.Namespace, scratch: Path) -> tuple[int, str]:
    """Returns the exit code and the text to print. No process of the stage remains."""
    signals: list[int] = []
    for number in (signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM):
        signal.signal(number, lambda received, _frame: signals.append(received))
    monitor = limits.Monitor(arguments.log, scratch)
    command = namespace_prefix(monitor.directories) + arguments.command
    deadline = time.monotonic() + arguments.seconds
    stage = Stage(command, arguments.log, scratch, arguments.nice)
    try:
        while stage.exit_code is None:
            if violation := monitor.violation():
                return KILLED, violation
            if signals or not processes.is_ancestor(arguments.runner):
                stage.terminate(monitor)
                return INTERRUPTED, "interrupted"
            if time.monotonic() > deadline:
                stage.terminate(monitor)
                return 1, f"time limit: ran for over {arguments.seconds} s"
            time.sleep(POLL_SECONDS)
            stage.reap()
    finally:
        stage.kill()
    if stage.exit_code == 0:
        return 0, limits.size(monitor.peak_memory)
    is_reserved = stage.exit_code in (KILLED, INTERRUPTED)
    return 1 if is_reserved else stage.exit_code, f"exit code {stage.exit_code}"


def shorten(log: Path) -> None:
    """Keeps only the end of a large log."""
    with log.open("rb") as file:
        file.seek(max(0, log.stat().st_size - KEPT_LOG_BYTES))
        end = file.read()
    log.write_bytes(end)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runner", type=int, required=True, help="end the stage with this PID")
    parser.add_argument("--log", type=Path, required=True, help="the file for the stage's output")
    parser.add_argument("--seconds", type=int, required=True, help="the time limit")
    parser.add_argument("--nice", type=int, default=0, help="lower the priority by this much")
    parser.add_argument("command", nargs="+")
    arguments = parser.parse_args()

    # This process must survive a SIGKILL to the runner's process group in order to clean up.
    os.setpgid(0, 0)
    arguments.log.write_bytes(b"")
    # The name is short because the path of a Unix socket is limited to 107 bytes.
    scratch = Path(tempfile.mkdtemp(prefix="ci-")).resolve()
    scratch.chmod(0o1777)
    try:
        code, text = supervise(arguments, scratch)
    except (limits.SettingError, OSError) as error:
        code, text = 1, str(error)

    if code in (0, SKIPPED, KILLED, INTERRUPTED) or not any(scratch.iterdir()):
        subprocess.run(["rm", "-rf", "--one-file-system", scratch], check=False)
    else:
        text += f"; its temporary files are in {scratch}"
    if code == KILLED:
        shorten(arguments.log)
    if code != INTERRUPTED:
        print(text)
    return code


if __name__ == "__main__":
    sys.exit(main())
