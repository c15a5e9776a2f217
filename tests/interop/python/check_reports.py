"""Checks the JUnit reports of a third-party test suite against a list of exclusions.

Every test must pass unless it is excluded, and an excluded test must have exactly the outcome
that its category states. A line of EXCLUSIONS has the form `TEST CATEGORY REASON`. With
`TEST/PATTERN`, only the subtests that match the shell pattern may fail.
"""

import argparse
import os
import re
import sys
from collections import Counter
from fnmatch import fnmatchcase
from pathlib import Path
from xml.etree import ElementTree

KVCTL_ONLY = {"etcd": "passed", "kvctl": "failed"}
EXPECTED_OUTCOMES = {
    "metrics": KVCTL_ONLY,
    "membership": KVCTL_ONLY,
    "difference": KVCTL_ONLY,
    "fails-on-etcd": {"etcd": "failed", "kvctl": "failed"},
    "not-run": {"etcd": "skipped", "kvctl": "skipped"},
}


def read_exclusions(path):
    """Returns the category, the reason and the pattern of each excluded test."""
    exclusions = {}
    for line in path.read_text().splitlines():
        if line and not line.startswith("#"):
            test, category, reason = line.split(maxsplit=2)
            if category not in EXPECTED_OUTCOMES:
                sys.exit(f"error: {path}: unknown category {category}")
            name, _, subtests = test.partition("/")
            exclusions[name] = (category, reason, f"{name}/{subtests}" if subtests else "*")
    return exclusions


def read_report(path):
    """Returns the outcome, the output and the failed subtests of each test."""
    if not path.exists():
        sys.exit(f"error: the run against {path.stem} produced no report")
    results = {}
    for case in ElementTree.parse(path).iter("testcase"):
        name = case.get("name")
        failures = case.findall("failure") + case.findall("error")
        # A test whose teardown fails can appear twice.
        if failures:
            subtests = failures[0].get("subtests", "").split()
            results[name] = ("failed", failures[0].text or "", subtests)
        else:
            outcome = "passed" if case.find("skipped") is None else "skipped"
            results.setdefault(name, (outcome, "", []))
    return results


def check(system, results, exclusions):
    """Prints the results of one system and returns its problems."""
    problems = [f"{name} is excluded but does not exist" for name in exclusions.keys() - results]
    for name, (outcome, output, subtests) in results.items():
        category, reason, pattern = exclusions.get(name, (None, None, None))
        expected = EXPECTED_OUTCOMES[category][system] if category else "passed"
        problem = None
        if outcome != expected:
            problem = f"{outcome}, expected {expected}"
        elif outcome == "failed" and not all(fnmatchcase(it, pattern) for it in subtests or [name]):
            problem = f"only {pattern} may fail"
        if problem:
            problems.append(f"{name}: {problem}")
            print(f"--- {system}: {name}", *output.splitlines()[-25:], sep="\n")
        elif outcome != "passed":
            print(f"{system}: {name} {outcome} ({category}): {reason}")
    counts = Counter(outcome for outcome, *_ in results.values())
    if not counts["passed"]:
        problems.append("no test passed")
    line = f"{system}: " + ", ".join(f"{counts[it]} {it}" for it in ("passed", "failed", "skipped"))
    print(line)
    with open(os.environ.get("INTEROP_SUMMARY", os.devnull), "a") as summary:
        print(line, file=summary)
    return [f"{system}: {problem}" for problem in problems]


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--selected", default=".", help="the expression that selected the tests")
    parser.add_argument("exclusions", type=Path)
    parser.add_argument("reports", type=Path, nargs="+", help="DIR/etcd.xml or DIR/kvctl.xml")
    arguments = parser.parse_args()
    listed = read_exclusions(arguments.exclusions)
    exclusions = {name: listed[name] for name in listed if re.search(arguments.selected, name)}
    reports = {path.stem: read_report(path) for path in arguments.reports}
    problems = []
    for system, results in reports.items():
        problems += check(system, results, exclusions)
    if len({frozenset(results) for results in reports.values()}) > 1:
        problems.append("the two systems ran different tests")
    if problems:
        sys.exit("\n".join(f"error: {problem}" for problem in problems))


if __name__ == "__main__":
    main()
