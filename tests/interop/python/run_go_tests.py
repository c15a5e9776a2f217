"""Runs each top-level test of a Go test program in its own process, and writes a JUnit report.

A test that hangs or panics therefore fails alone.
"""

import argparse
import os
import re
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from xml.etree import ElementTree

TIMEOUT_SECONDS = 600


def list_tests(program, pattern):
    lines = subprocess.check_output([program, "-test.list", "."], text=True).split()
    return [line for line in lines if line.startswith("Test") and re.search(pattern, line)]


def run_process(command, log):
    """Returns whether the process exited with code 0 in time."""
    with log.open("w") as output, tempfile.TemporaryDirectory() as scratch:
        try:
            # The program's own timeout comes first, and prints where the test is waiting.
            subprocess.run(
                [*command, "-test.v", f"-test.timeout={TIMEOUT_SECONDS}s"],
                env=os.environ | {"TMPDIR": scratch},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                timeout=TIMEOUT_SECONDS + 30,
                check=True,
            )
        except subprocess.SubprocessError as error:
            print(error, file=output)
            return False
    return True


def run_test(command, name, logs):
    """Returns the test's element of the report."""
    log, start = logs / f"{name}.log", time.monotonic()
    succeeded = run_process([*command, f"-test.run=^{name}$"], log)
    output = log.read_text(errors="replace")
    result = re.search(rf"^--- (PASS|SKIP): {name} \(", output, re.MULTILINE)
    outcome = result[1] if succeeded and result else "FAIL"
    print(f"{outcome} {name} ({time.monotonic() - start:.0f} s)\n", end="", flush=True)
    case = ElementTree.Element("testcase", name=name)
    if outcome == "SKIP":
        ElementTree.SubElement(case, "skipped")
    elif outcome == "FAIL":
        subtests = re.findall(r"^ +--- FAIL: (\S+)", output, re.MULTILINE)
        # After a panic or a timeout, some subtests have no result.
        completed = re.search(r"^FAIL$", output, re.MULTILINE)
        failure = ElementTree.SubElement(case, "failure")
        failure.set("subtests", " ".join(subtests) if completed else "")
        failure.text = "\n".join([*subtests, f"see {log}"])
    return case


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", required=True, help="the test program, to list its tests")
    parser.add_argument("--run", default=".", help="a regular expression that selects tests")
    parser.add_argument("--jobs", type=int, default=1, help="tests that run at the same time")
    parser.add_argument("--logs", type=Path, required=True, help="the directory for the output")
    parser.add_argument("--report", required=True, help="the file for the JUnit report")
    parser.add_argument("command", nargs="+", help="the command that starts the test program")
    arguments = parser.parse_args()
    names = list_tests(arguments.program, arguments.run)
    if not names:
        sys.exit(f"error: no test matches {arguments.run}")
    report = ElementTree.Element("testsuite")
    with ThreadPoolExecutor(arguments.jobs) as pool:
        cases = pool.map(lambda name: run_test(arguments.command, name, arguments.logs), names)
        report.extend(list(cases))
    ElementTree.ElementTree(report).write(arguments.report)


if __name__ == "__main__":
    main()
