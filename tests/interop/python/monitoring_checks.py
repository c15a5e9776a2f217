"""Tests the files of examples/monitoring with a real Prometheus and three servers.

Usage: monitoring_checks.py DIRECTORY (see suites/prometheus)
"""

import json
import math
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from monitoring_processes import (
    DISK_BYTES,
    EXAMPLES,
    QUOTA_BYTES,
    REPOSITORY,
    TIMEOUT_SECONDS,
    Backup,
    Server,
    api,
    kvctl,
    prepare_cluster,
    prepare_prometheus,
    query,
)

DASHBOARD = json.loads((EXAMPLES / "dashboard.json").read_text())
RULES = (EXAMPLES / "alerts.yml").read_text()

# The queries of each panel by its title, with values for Grafana's variables.
PANELS: dict[str, list[str]] = {
    panel["title"]: [
        target["expr"].replace("$job", "kvctl").replace("$__rate_interval", "1m")
        for target in panel.get("targets", [])
    ]
    for panel in DASHBOARD["panels"]
}


def require(condition: object, problem: str) -> None:
    if not condition:
        sys.exit(f"error: {problem}")


def wait_for(description: str, observe: Callable[[], object], expected: object) -> None:
    print(f"waiting for {description}: {expected}", flush=True)
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while True:
        try:
            observed = observe()
        except OSError as error:
            observed = error
        if observed == expected:
            return
        require(time.monotonic() < deadline, f"{description}: {observed}, expected {expected}")
        time.sleep(0.25)


def active_alerts() -> list[str]:
    """Returns each alert as `NAME [INSTANCE] [pending]`."""
    alerts = []
    for alert in api("alerts")["alerts"]:
        labels, state = alert["labels"], alert["state"].replace("firing", "")
        alerts.append(" ".join(filter(None, [labels["alertname"], labels.get("instance"), state])))
    return sorted(alerts)


def fired_alerts() -> set[str]:
    """Returns the names of all alerts that have fired since Prometheus started."""
    series = query('max_over_time(ALERTS{alertstate="firing"}[1h])')
    return {labels["alertname"] for labels, _ in series}


def expect_alerts(*expected: str) -> None:
    """Waits until these alerts fire, and no other is firing or pending."""
    wait_for("the alerts", active_alerts, sorted(expected))


def expect_panel(title: str, *expected: float) -> None:
    (expression,) = PANELS[title]
    wait_for(f"the panel {title!r}", lambda: sorted(values(expression)), sorted(expected))


def values(expression: str) -> list[float]:
    return [value for _, value in query(expression) if math.isfinite(value)]


def leader_first(servers: list[Server]) -> list[Server]:
    return sorted(servers, key=lambda server: b"\netcd_server_is_leader 1" not in server.metrics())


def check_runbook_links() -> None:
    links = re.findall(r"runbook: (\S+)#(\S+)", RULES)
    require(len(links) == RULES.count("- alert:"), "an alert has no runbook")
    for page, anchor in links:
        headings = re.findall(r"(?m)^#+ (.*)", (REPOSITORY / page).read_text())
        anchors = [heading.lower().replace(" ", "-") for heading in headings]
        require(anchor in anchors, f"{page} has no heading for #{anchor}")


def check_format(metrics: str) -> None:
    """Some of etcd's names break the convention that exactly the counters end in `_total`."""
    command = ["promtool", "check", "metrics"]
    check = subprocess.run(command, input=metrics, capture_output=True, text=True, check=False)
    problems = re.sub(r'(?m)^etcd_\w+ .* have "_total" suffix\n', "", check.stderr)
    require(check.returncode in (0, 3) and not problems, f"promtool reports: {problems}")
    series = [line.rsplit(" ", 1)[0] for line in metrics.splitlines() if not line.startswith("#")]
    require(len(series) == len(set(series)), "a series occurs twice")


def check_healthy_cluster(servers: list[Server]) -> None:
    wait_for("the targets", lambda: values("up"), [1, 1, 1])
    kvctl("bench", "mixed", "--keys", "100", "--clients", "4", "--duration", "1s")
    for server in servers:
        server.put("starts-a-snapshot", bytes(128 * 1024))
        check_format(server.metrics().decode())

    def queries_without_data() -> list[str]:
        return [it for expressions in PANELS.values() for it in expressions if not values(it)]

    wait_for("dashboard queries without data", queries_without_data, [])
    expect_panel("Leader", 1)
    expect_panel("Servers down", 0)
    expect_panel("Failures tolerated", 1)
    expect_panel("Roles", 2, 2, 3)
    expect_alerts()
    require(not fired_alerts(), f"alerts fired on a healthy cluster: {fired_alerts()}")


def backup_metric_names() -> set[str]:
    """The backup process has its own metrics, which the example does not scrape by default."""
    backup = Backup()
    backup.start()
    try:
        wait_for("the metrics of the backup", lambda: bool(backup.metrics()), True)
        return set(re.findall(r"(?m)^\w+", backup.metrics().decode()))
    finally:
        backup.kill()


def check_rule_inputs() -> None:
    """A rule with a misspelled metric would never fire, although its unit test passes."""
    names = set(re.findall(r"(?<![:\w])(?:etcd|kvctl|process)_\w+", RULES))
    missing = names - set(api("label/__name__/values")) - backup_metric_names()
    require(not missing, f"the rules use unknown metrics: {missing}")
    rules = [rule for group in api("rules")["groups"] for rule in group["rules"]]
    failed = [rule["name"] for rule in rules if rule["health"] != "ok"]
    require(not failed, f"Prometheus could not evaluate {failed}")


def check_full_disk(server: Server) -> None:
    filler = server.disk / "filler"
    filler.write_bytes(bytes(shutil.disk_usage(server.disk).free - DISK_BYTES // 8))
    expect_alerts(f"KvctlDiskAlmostFull {server.instance}")
    filler.unlink()


def check_full_quota(leader: Server) -> None:
    for number in range(4):
        leader.put(f"large/{number}", bytes(QUOTA_BYTES // 4))
    expect_alerts("KvctlQuotaAlmostFull", f"KvctlWritesRefused {leader.instance}")
    expect_panel("Disk and quota", 1)
    kvctl("del", "--prefix", "large/", "--yes")
    expect_alerts()


def check_failures(servers: list[Server]) -> None:
    leader, follower, _ = leader_first(servers)
    follower.kill()
    expect_alerts(f"KvctlMemberDown {follower.instance}", "KvctlQuorumAtRisk")
    expect_panel("Servers down", 1)
    expect_panel("Failures tolerated", 0)

    leader.kill()
    expect_alerts("KvctlNoLeader", *(f"KvctlMemberDown {it.instance}" for it in (leader, follower)))
    expect_panel("Leader", 0)
    expect_panel("Roles", 0, 0, 1)

    leader.start()
    follower.start()
    expect_panel("Servers down", 0)
    expect_alerts()


def main() -> None:
    os.chdir(sys.argv[1])
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("error: terminated"))
    check_runbook_links()
    servers = [Server(number) for number in (1, 2, 3)]
    prepare_cluster(servers)
    prometheus = prepare_prometheus()
    with ExitStack() as cleanup:
        for server in servers:
            cleanup.callback(server.kill)
            server.start()
        kvctl("health", f"--wait={TIMEOUT_SECONDS}s")
        cleanup.callback(prometheus.kill)
        prometheus.start()
        check_healthy_cluster(servers)
        check_rule_inputs()
        check_full_disk(servers[0])
        check_full_quota(leader_first(servers)[0])
        check_failures(servers)
        fired = fired_alerts()
    require(len(fired) == 6, f"only the six provoked alerts may fire, but these did: {fired}")
    queries = sum(len(expressions) for expressions in PANELS.values())
    Path("summary").write_text(
        f"{queries} dashboard queries returned data; {len(fired)} alerts fired and resolved"
    )


if __name__ == "__main__":
    main()
