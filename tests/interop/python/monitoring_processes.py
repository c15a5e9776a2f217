"""Runs three kvctl servers and a Prometheus in the current directory, for monitoring_checks.py.

The caller provides a network namespace and a mount namespace.
"""

import json
import os
import re
import ssl
import subprocess
from base64 import b64encode
from pathlib import Path
from typing import Any
from urllib.parse import urlencode
from urllib.request import Request, urlopen

REPOSITORY = Path(__file__).resolve().parents[3]
EXAMPLES = REPOSITORY / "examples/monitoring"
KVCTL = os.environ.get("KVCTL_BIN", "kvctl")
MIB = 1 << 20
DISK_BYTES = 64 * MIB
QUOTA_BYTES = 4 * MIB
BACKUP_ADDRESS = "127.0.0.1:9379"
PROMETHEUS_ADDRESS = "127.0.0.1:9090"
TIMEOUT_SECONDS = 60

SETTINGS = f"""
[raft]
election = "1s..2s"
snapshot_every = "64KiB"
[wal]
segment = "4MiB"
[limits]
quota = {QUOTA_BYTES}
"""


def kvctl(*arguments: str) -> str:
    command = [KVCTL, "--config", "kv.toml", "--timeout", f"{TIMEOUT_SECONDS}s", *arguments]
    return subprocess.check_output(command, text=True)


class Process:
    """A background program whose output goes to the file NAME.log."""

    def __init__(self, name: str, command: list[str]) -> None:
        self.name = name
        self.command = command
        self.child: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        with open(f"{self.name}.log", "ab") as log:
            self.child = subprocess.Popen(self.command, stdout=log, stderr=log)

    def kill(self) -> None:
        if self.child:
            self.child.kill()
            self.child.wait()


class Server(Process):
    def __init__(self, number: int) -> None:
        name = f"s{number}"
        super().__init__(name, [KVCTL, "serve", "--config", "kv.toml", "--id", name])
        self.host = f"127.0.0.{number}"
        self.instance = f"{self.host}:2381"
        self.disk = Path(f"disk-{name}")

    def metrics(self) -> bytes:
        with urlopen(f"http://{self.instance}/metrics", timeout=TIMEOUT_SECONDS) as response:
            return bytes(response.read())

    def put(self, key: str, value: bytes) -> None:
        """Writes through the JSON gateway. An error status raises HTTPError."""
        body = {"key": b64encode(key.encode()).decode(), "value": b64encode(value).decode()}
        tls = ssl.create_default_context(cafile="certs/ca.crt")
        tls.load_cert_chain("certs/root.crt", "certs/root.key")
        request = Request(f"https://{self.host}:2379/v3/kv/put", json.dumps(body).encode())
        with urlopen(request, timeout=TIMEOUT_SECONDS, context=tls) as response:
            response.read()


class Backup(Process):
    def __init__(self) -> None:
        options = ["--config", "kv.toml", "--metrics", BACKUP_ADDRESS]
        super().__init__("backup", [KVCTL, "backup", "run", "archive", *options])

    def metrics(self) -> bytes:
        with urlopen(f"http://{BACKUP_ADDRESS}/metrics", timeout=TIMEOUT_SECONDS) as response:
            return bytes(response.read())


def prepare_cluster(servers: list[Server]) -> None:
    """Mounts the disks and writes kv.toml. The cluster uses TLS so that it has certificates."""
    config = 'cluster = "monitored"\n'
    for server in servers:
        server.disk.mkdir()
        mount = ["mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES}", "tmpfs", str(server.disk)]
        subprocess.run(mount, check=True)
        config += (
            f'[[server]]\nid = "{server.name}"\naddr = "{server.host}:10000"\n'
            f'http = "{server.host}:2379"\nmetrics_listen = "{server.instance}"\n'
        )
    config += '[node]\ndata = "disk-{id}/data"' + SETTINGS
    Path("kv.toml").write_text(config)
    Path("kv.toml").write_text(config + kvctl("cert", "init"))


def prepare_prometheus() -> Process:
    """Copies the examples with other host names and intervals. `for` minutes become seconds."""
    config = (EXAMPLES / "prometheus.yml").read_text()
    config = re.sub(r"kv(\d)\.internal", r"127.0.0.\1", config)
    Path("prometheus.yml").write_text(re.sub(r"_interval: \w+", "_interval: 1s", config))
    rules = (EXAMPLES / "alerts.yml").read_text()
    Path("alerts.yml").write_text(re.sub(r"for: (\d+)m", r"for: \1s", rules))
    return prometheus_process()


def prometheus_process() -> Process:
    options = [
        "--config.file=prometheus.yml",
        "--storage.tsdb.path=tsdb",
        f"--web.listen-address={PROMETHEUS_ADDRESS}",
    ]
    return Process("prometheus", ["prometheus", *options])


def api(path: str, parameters: dict[str, str] | None = None) -> Any:
    """Calls the HTTP API of Prometheus."""
    url = f"http://{PROMETHEUS_ADDRESS}/api/v1/{path}?{urlencode(parameters or {})}"
    with urlopen(url, timeout=TIMEOUT_SECONDS) as response:
        return json.load(response)["data"]


def query(expression: str) -> list[tuple[dict[str, str], float]]:
    """Returns the labels and the current value of each series."""
    result = api("query", {"query": expression})["result"]
    return [(series["metric"], float(series["value"][1])) for series in result]
