"""Tests etcd's mixin with a real Prometheus and three servers that have etcd's flags.

Usage: monitoring_mixin.py DIRECTORY etcd|kvctl MIXIN_JSON (see suites/prometheus)
"""

import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from monitoring_checks import active_alerts, require, values, wait_for
from monitoring_processes import KVCTL, Process, api, prometheus_process, query

HOSTS = {f"s{number}": f"127.0.0.{number}" for number in (1, 2, 3)}

# Both systems export the durations of gRPC calls only on request. kvctl has no backend database.
OPTIONAL = "grpc_server_handling_seconds_bucket"
ABSENT = {
    "etcd": {OPTIONAL},
    "kvctl": {OPTIONAL, "etcd_disk_backend_commit_duration_seconds_bucket"},
}

# These alerts depend on the speed of the machine.
TIMING_ALERTS = re.compile("Slow|Durations|LeaderChanges")


def server(target: str, name: str) -> Process:
    program = [os.environ["ETCD_BIN"]] if target == "etcd" else [KVCTL, "etcd"]
    client, peer = (f"http://{HOSTS[name]}:{port}" for port in (2379, 2380))
    flags = [
        f"--name={name}",
        f"--listen-client-urls={client}",
        f"--advertise-client-urls={client}",
        f"--listen-peer-urls={peer}",
        f"--initial-advertise-peer-urls={peer}",
        "--initial-cluster=" + ",".join(f"{it}=http://{host}:2380" for it, host in HOSTS.items()),
    ]
    return Process(name, program + flags)


def put_on_each_server() -> bool:
    commands = (
        [os.environ["ETCDCTL_BIN"], f"--endpoints={host}:2379", "put", "key", "value"]
        for host in HOSTS.values()
    )
    return all(subprocess.call(it, env={}, stdout=subprocess.DEVNULL) == 0 for it in commands)


def expressions(node: Any) -> Iterator[str]:
    """Finds the queries of rules or dashboards, and fills in Grafana's variables."""
    if isinstance(node, dict):
        if "expr" in node:
            yield node["expr"].replace("$cluster", "etcd").replace("$__rate_interval", "1m")
        node = list(node.values())
    if isinstance(node, list):
        for child in node:
            yield from expressions(child)


def metric_names(expression: str) -> set[str]:
    return set(re.findall(r"\b(?:etcd|grpc_server|process)_\w+", expression))


def prepare_prometheus(alerts: Any) -> Process:
    """The rules are unchanged, except that `for` minutes become seconds. JSON is valid YAML."""
    Path("alerts.yml").write_text(re.sub(r'("for": "\d+)m', r"\1s", json.dumps(alerts)))
    targets = [f"{host}:2379" for host in HOSTS.values()]
    config = {
        "global": {"scrape_interval": "2s", "evaluation_interval": "1s"},
        "rule_files": ["alerts.yml"],
        "scrape_configs": [{"job_name": "etcd", "static_configs": [{"targets": targets}]}],
    }
    Path("prometheus.yml").write_text(json.dumps(config))
    return prometheus_process()


def expect_alerts(*expected: str) -> None:
    def observed() -> list[str]:
        return [alert for alert in active_alerts() if not TIMING_ALERTS.search(alert)]

    wait_for("the alerts", observed, sorted(expected))


def check_dashboard(queries: list[str]) -> None:
    def queries_without_data() -> list[str]:
        put_on_each_server()
        return [it for it in queries if not values(it)]

    wait_for("dashboard queries without data", queries_without_data, [])


def check_rules(rules: list[str], absent: set[str]) -> None:
    def health() -> list[str]:
        return [rule["health"] for group in api("rules")["groups"] for rule in group["rules"]]

    wait_for("the evaluation of the rules", health, ["ok"] * len(rules))
    missing = metric_names(" ".join(rules)) - set(api("label/__name__/values"))
    require(missing == absent, f"the rules lack the metrics {missing}, expected {absent}")
    round_trips = "etcd_network_peer_round_trip_time_seconds_sum > 0"
    wait_for("round trips", lambda: bool(values(round_trips)), True)


def check_dead_member(servers: dict[str, Process]) -> None:
    expect_alerts()
    follower = query("etcd_server_is_leader == 0")[0][0]["instance"]
    servers.pop(follower).kill()
    expect_alerts("etcdMembersDown")
    # With this part of the rule, it also fires if service discovery has dropped the dead target.
    failures = "rate(etcd_network_peer_sent_failures_total[2m]) > 0.01"
    wait_for("failures to send", lambda: bool(values(failures)), True)


def check_lost_quorum(servers: dict[str, Process]) -> None:
    servers.popitem()[1].kill()
    (survivor,) = servers
    expect_alerts("etcdMembersDown", "etcdInsufficientMembers", f"etcdNoLeader {survivor}")


def main() -> None:
    directory, target, mixin_path = sys.argv[1:]
    mixin = json.loads(Path(mixin_path).read_text())
    os.chdir(directory)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("error: terminated"))
    rules, queries = (list(expressions(mixin[part])) for part in ("alerts", "dashboards"))
    meaningful = [it for it in queries if not metric_names(it) & ABSENT[target]]
    require(rules and meaningful, "the mixin has no rules or no queries")
    servers = {f"{host}:2379": server(target, name) for name, host in HOSTS.items()}
    prometheus = prepare_prometheus(mixin["alerts"])
    with ExitStack() as cleanup:
        for process in servers.values():
            cleanup.callback(process.kill)
            process.start()
        wait_for("the cluster", put_on_each_server, True)
        cleanup.callback(prometheus.kill)
        prometheus.start()
        wait_for("the targets", lambda: values("up"), [1, 1, 1])
        check_dashboard(meaningful)
        check_dead_member(servers)
        # etcd exports its failures to send only after the first.
        check_rules(rules, ABSENT[target])
        check_lost_quorum(servers)
    Path("summary").write_text(
        f"{target} with the mixin: {len(rules)} rules loaded, 3 alerts fired, "
        f"{len(meaningful)} of {len(queries)} queries returned data"
    )


if __name__ == "__main__":
    main()
