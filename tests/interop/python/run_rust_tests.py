"""Runs Rust test programs and writes a JUnit report to the file named by $JUNIT_REPORT.

Each test runs in its own process, so that a test that hangs fails alone. Ignored tests also run.
"""

import argparse
import os
import subprocess
from xml.etree import ElementTree

TIMEOUT_SECONDS = 60


def list_tests(program):
    lines = subprocess.check_output([program, "--list", "--format=terse"], text=True).splitlines()
    return [line.removesuffix(": test") for line in lines]


def run_test(program, name):
    """Returns the output of a test that fails, or None."""
    command = [program, "--exact", "--include-ignored", name]
    try:
        result = subprocess.run(
            command, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False
        )
    except subprocess.TimeoutExpired:
        return f"timed out after {TIMEOUT_SECONDS} s"
    if result.returncode == 0 and " 1 passed;" in result.stdout:
        return None
    return result.stdout + result.stderr


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--skip", action="append", default=[], metavar="TEST")
    parser.add_argument("programs", nargs="+")
    arguments = parser.parse_args()
    report = ElementTree.Element("testsuite")
    for program in arguments.programs:
        for name in list_tests(program):
            case = ElementTree.SubElement(report, "testcase", name=name)
            if name in arguments.skip:
                ElementTree.SubElement(case, "skipped")
            elif (output := run_test(program, name)) is not None:
                ElementTree.SubElement(case, "failure").text = output
    ElementTree.ElementTree(report).write(os.environ["JUNIT_REPORT"])


if __name__ == "__main__":
    main()
