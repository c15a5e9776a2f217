"""Runs a copy of `.ci/run` with stages that misbehave.

Each stage is bounded, so that a broken limit fails a test instead of exhausting the machine.
"""

import os
import re
import shutil
import signal
import subprocess
import tempfile
import time
import unittest
from pathlib import Path

import processes
import supervise

TIMEOUT_SECONDS = 120
STAGES = """
all_stages() { printf '%s\\n' first second; }
STAGE_SECONDS=${LIMIT:-100}
stage() { if [ "$1" = first ]; then eval "$FIRST"; else touch "$1-ran"; fi; }
"""
DAEMON = "setsid --fork sleep 600"
FAILED_TESTS = """\
---- locks::expiry stdout ----
unrelated output

thread 'locks::expiry' (7) panicked at locks.rs:3:5:
the lock is still held
---- disks::full ----
test panicked: no space

failures:
"""


class RunnerTest(unittest.TestCase):
    def setUp(self):
        self.root = Path(tempfile.mkdtemp())
        self.addCleanup(shutil.rmtree, self.root)
        shutil.copytree(Path(__file__).parent, self.root / ".ci")
        (self.root / ".ci/stages.sh").write_text(STAGES)
        (self.root / "tmp").mkdir()
        (self.root / "unshare").symlink_to(shutil.which("false"))
        (self.root / ".gitignore").write_text("*\n!source*\n")
        (self.root / "source").touch()
        self.git("init")
        self.commit()

    def git(self, *arguments):
        command = ["git", "-c", "user.name=test", "-c", "user.email=test@example.com", *arguments]
        environment = {"PATH": os.environ["PATH"]}
        return subprocess.check_output(
            command, cwd=self.root, env=environment, stderr=subprocess.STDOUT, text=True
        )

    def commit(self):
        self.git("add", ".")
        self.git("commit", "--allow-empty", "--message=test")
        return self.git("rev-parse", "--short", "HEAD").strip()

    def start(self, script, arguments="first second", **settings):
        environment = {
            "PATH": f"{self.root}:{os.environ['PATH']}",
            "TMPDIR": str(self.root / "tmp"),
            "TEST_RUN": str(self.root),
            "FIRST": script,
            "CI_FREE_MEMORY_MIB": "0",
            "CI_FREE_DISK_MIB": "0",
        }
        self.runner = subprocess.Popen(
            [self.root / ".ci/run", *arguments.split()],
            env=environment | settings,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        )
        self.addCleanup(self.runner.kill)

    def start_and_wait(self, script):
        self.start(f"{script}; sh -c 'touch started; exec sleep 600'")
        self.wait_for((self.root / "started").exists)

    def wait_for(self, condition):
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not condition():
            self.assertLess(time.monotonic(), deadline, f"running: {self.running()}")
            time.sleep(0.02)

    def running(self):
        marker = f"TEST_RUN={self.root}\0".encode()
        pids = (int(entry) for entry in os.listdir("/proc") if entry.isdigit())
        return [pid for pid in pids if marker in processes.read(pid, "environ")]

    def finish(self):
        output, _ = self.runner.communicate(timeout=TIMEOUT_SECONDS)
        self.wait_for(lambda: not self.running())
        return output


class ReleaseTier(RunnerTest):
    def check(self, arguments, ran, code, script="true", **settings):
        self.start(script, arguments, **settings)
        output = self.finish()
        started = " ".join(re.findall(r"(?m)^start +(first|second) ", output))
        self.assertEqual((started, self.runner.returncode), (ran, code), output)
        return output

    def check_out_of_time(self, ran, code, script="true"):
        # Bash continues counting from this value.
        return self.check("release --minutes 1", ran, code, script, SECONDS="60")

    def test_a_stage_that_ran_alone_is_not_repeated(self):
        self.check("first", "first", 0)
        self.assertRegex(self.check("release --status", "", 3), "second +no result")
        self.assertIn("all 2 stages are current", self.check("release", "second", 0))
        self.check("release --status", "", 0)

    def test_the_oldest_result_is_renewed_first_across_commits(self):
        old = self.commit()
        self.check("second first", "second first", 0)
        (self.root / "source").write_text("2")
        self.commit()
        self.assertRegex(self.check_out_of_time("second", 3), f"first +pass on {old},")
        (self.root / "source").write_text("3")
        self.check_out_of_time("first", 3)
        self.commit()
        self.check_out_of_time("second", 0)

    def test_a_failing_stage_does_not_starve_the_others(self):
        self.check_out_of_time("first", 1, "false")
        self.assertRegex(self.check_out_of_time("second", 3, "false"), "first +FAIL on")

    def test_a_failure_or_a_skip_replaces_a_pass(self):
        self.check("release --minutes 60", "first second", 0)
        self.check("first", "first", 1, "false")
        self.check("release", "first", 3, "skip 'needs a tool'")

    def test_a_stage_with_ignored_tests_is_not_current(self):
        self.check("release", "first second", 3, "echo 'count: 5 tests passed, 10 ignored'")
        self.check("release", "first", 0, "echo 'count: 15 tests passed, 0 ignored'")

    def test_an_interrupted_stage_does_not_starve_the_others(self):
        self.start_and_wait("true")
        self.runner.terminate()
        self.finish()
        self.assertRegex(self.check_out_of_time("second", 3), "first +unfinished")

    def test_other_files_or_settings_make_a_result_outdated(self):
        self.check("first second", "first second", 0)
        self.assertIn("other settings", self.check("release --status", "", 3, STORAGE_TESTS="a"))
        for name in ["source", "source-untracked"]:
            self.check("release --status", "", 0)
            (self.root / name).write_text("changed")
            self.check("release --status", "", 3)
            self.git("checkout", "source")

    def test_a_stage_whose_sources_changed_counts_for_neither_version(self):
        self.check("release", "first second", 3, "echo changed >source")
        self.git("checkout", "source")
        self.assertIn("2 of 2 stages are not current", self.check("release --status", "", 3))

    def test_invalid_arguments_run_nothing(self):
        for arguments in ["--minutes", "--minutes 0", "--minutes 1h", "--status --minutes 1"]:
            self.assertIn("invalid arguments", self.check(f"release {arguments}", "", 1))


class WithoutNamespaces(RunnerTest):
    def assert_killed(self, script, reason, **settings):
        self.start(f"{DAEMON}; {script}; sleep 600", **settings)
        output = self.finish()
        self.assertRegex(output, rf"(?m)^FAIL +first +\d+ s +{reason}")
        self.assertEqual(self.runner.returncode, 1)
        self.assertEqual(list(self.root.glob("tmp/*")), [])
        return output

    def assert_interrupted(self):
        self.finish()
        self.assertNotEqual(self.runner.returncode, 0)
        self.assertFalse((self.root / "second-ran").exists())
        self.assertEqual(list(self.root.glob("tmp/ci-*")), [])

    def test_a_stage_that_passes_leaves_nothing(self):
        self.start(f"{DAEMON}; mktemp; echo 'count: 7 things'")
        self.assertRegex(self.finish(), r"pass +first +\d+ s +\d+ MiB +7 things")
        self.assertEqual(self.runner.returncode, 0)
        self.assertEqual(list(self.root.glob("tmp/*")), [])

    def test_a_stage_that_fails_keeps_its_files_and_does_not_end_the_run(self):
        self.start('touch "$TMPDIR/evidence"; exit 130')
        output = self.finish()
        [evidence] = self.root.glob("tmp/*/evidence")
        self.assertRegex(output, rf"FAIL +first .* exit code 130; .*{evidence.parent.name}")
        self.assertIn("1 stages passed, 1 failed", output)

    def test_the_end_of_the_output_names_tests_that_failed_early_in_a_stage(self):
        self.start('echo "$OUTPUT"; seq 1000; exit 101', OUTPUT=FAILED_TESTS)
        self.assertIn(
            "== why first failed\n"
            "locks::expiry\n    at locks.rs:3:5:\n    the lock is still held\n"
            "disks::full\n    test panicked: no space\n\n== summary",
            self.finish(),
        )

    def test_the_end_of_the_output_repeats_the_last_lines_of_any_other_failure(self):
        self.start("seq 1000; exit 1")
        self.assertRegex(self.finish(), r"== why first failed\n991\n[\d\n]*1000\n\n== summary")

    def test_a_stage_can_be_skipped(self):
        self.start("skip 'needs a tool'")
        self.assertRegex(self.finish(), r"SKIP +first .* needs a tool")

    def test_the_memory_of_daemons_adds_up(self):
        script = "for _ in 1 2 3; do setsid -f sh -c 'dd if=/dev/zero bs=30M | sleep 600'; done"
        output = self.assert_killed(script, "memory limit: .* dd ", CI_STAGE_MEMORY_MIB="64")
        self.assertRegex(output, "pass +second")

    def test_temporary_files_are_limited(self):
        script = 'head -c 8M /dev/urandom >"$TMPDIR/file"'
        self.assert_killed(script, "disk limit", CI_STAGE_DISK_MIB="4")

    def test_output_is_limited(self):
        script = "head -c 24M /dev/urandom | base64 -w 0"
        output = self.assert_killed(script, "disk limit", CI_STAGE_DISK_MIB="20")
        self.assertLess(len(output), 1 << 20)
        log = self.root / "target/ci/logs/first.log"
        self.assertEqual(log.stat().st_size, supervise.KEPT_LOG_BYTES)

    def test_threads_are_limited(self):
        script = "for _ in {1..30}; do sleep 600 & done"
        self.assert_killed(script, "thread limit", CI_STAGE_THREADS="20")

    def test_time_is_limited(self):
        self.assert_killed("true", "time limit", LIMIT="1")

    def test_an_interrupted_run_waits_until_a_stage_that_ignores_sigterm_is_killed(self):
        self.start_and_wait("trap '' TERM")
        self.runner.terminate()
        self.runner.wait(TIMEOUT_SECONDS)
        self.assertEqual(list(self.root.glob("tmp/*")), [])
        self.assert_interrupted()

    def test_the_machine_keeps_its_reserves(self):
        self.assert_killed("true", "low memory", CI_FREE_MEMORY_MIB=str(1 << 40))
        self.assert_killed("true", "low disk space", CI_FREE_DISK_MIB=str(1 << 40))

    def test_an_invalid_limit_is_reported(self):
        self.assert_killed("true", "CI_STAGE_DISK_MIB must be", CI_STAGE_DISK_MIB="2G")

    def test_an_interrupted_stage_runs_its_exit_handler(self):
        self.start_and_wait(f"trap ': >cleaned' EXIT; {DAEMON}")
        self.runner.terminate()
        self.assert_interrupted()
        self.assertTrue((self.root / "cleaned").exists())

    def test_a_killed_run_leaves_nothing(self):
        self.start_and_wait(f"mktemp; {DAEMON}")
        os.killpg(self.runner.pid, signal.SIGKILL)
        self.assert_interrupted()


@unittest.skipUnless(supervise.namespace_prefix([]), "needs root and unshare")
class WithNamespaces(WithoutNamespaces):
    def setUp(self):
        super().setUp()
        (self.root / "unshare").unlink()

    def test_a_killed_supervisor_leaves_no_process_or_mount(self):
        self.start_and_wait(f'mount -t tmpfs tmpfs "$TMPDIR"; {DAEMON}')
        unshare = next(it for it in processes.descendants() if it.name == "unshare")
        os.kill(unshare.parent, signal.SIGKILL)
        self.assertRegex(self.finish(), "FAIL +first .* exit code 137")
        self.assertNotIn(str(self.root), Path("/proc/mounts").read_text())


if __name__ == "__main__":
    result = unittest.main(exit=False, verbosity=2).result
    failed, ignored = len(result.failures + result.errors), len(result.skipped)
    print(f"count: {result.testsRun - failed - ignored} tests passed, {ignored} ignored")
    raise SystemExit(not result.wasSuccessful())
