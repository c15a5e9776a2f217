"""Runs one Patroni process and its PostgreSQL server on the cluster of go/cmd/cluster."""

import contextlib
import json
import os
import pwd
import shutil
import signal
import subprocess
import sys
import urllib.request

import psutil
import psycopg

TTL_SECONDS = 20
HOST = os.environ["CLUSTER_HOST"]


def prepare_directory(directory):
    """Returns the Python program for the nodes, and the arguments that select their user.

    PostgreSQL refuses to run as root. The user nobody then gets a copy of this virtual environment.
    """
    if os.geteuid() != 0:
        return sys.executable, {}
    nobody = pwd.getpwnam("nobody")
    shutil.copytree(sys.prefix, directory / "venv", symlinks=True)
    os.chown(directory, nobody.pw_uid, nobody.pw_gid)
    user = {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}
    return directory / "venv/bin/python", user


class Node:
    """A Patroni process, which starts its own PostgreSQL server."""

    def __init__(self, number, directory, store):
        self.name = f"pg{number}"
        self.directory = directory
        self.api = f"{HOST}:{8007 + number}"
        self.port = 15431 + number
        self.log = directory / f"{self.name}.log"
        self.config = directory / f"{self.name}.yml"
        self.config.write_text(json.dumps(self.settings(store)))
        self.config.chmod(0o644)
        self.process = None

    def settings(self, store):
        address = f"{HOST}:{self.port}"
        return {
            "scope": "interop",
            "name": self.name,
            "restapi": {"listen": self.api, "connect_address": self.api},
            "etcd3": store,
            "bootstrap": {
                "dcs": {"ttl": TTL_SECONDS, "loop_wait": 2, "retry_timeout": 9},
                "initdb": ["no-sync", {"locale": "C"}, {"encoding": "UTF8"}],
            },
            "postgresql": {
                "listen": address,
                "connect_address": address,
                "bin_dir": os.environ["POSTGRES_BIN_DIR"],
                "data_dir": str(self.directory / self.name),
                "pgpass": str(self.directory / f"{self.name}.pgpass"),
                "authentication": {
                    "superuser": {"username": "postgres"},
                    "replication": {"username": "replicator"},
                },
                "basebackup": [{"checkpoint": "fast"}, "no-sync"],
                "pg_hba": [f"host {it} all 127.0.0.0/8 trust" for it in ("all", "replication")],
                "parameters": {
                    "unix_socket_directories": "",
                    "fsync": "off",
                    "shared_buffers": "16MB",
                },
            },
            "watchdog": {"mode": "off"},
        }

    def start(self, python, user):
        with self.log.open("w") as log:
            self.process = subprocess.Popen(
                [python, "-m", "patroni", self.config],
                cwd=self.directory,
                env={"PATH": os.defpath, "HOME": str(self.directory)},
                stdout=log,
                stderr=log,
                **user,
            )

    def kill(self):
        """Kills Patroni with SIGKILL, so that it cannot give up its lease, and stops PostgreSQL."""
        if self.process is None or self.process.returncode is not None:
            return
        children = psutil.Process(self.process.pid).children(recursive=True)
        self.process.kill()
        self.process.wait()
        # The postmaster is not a child of Patroni. SIGQUIT is PostgreSQL's immediate shutdown.
        with contextlib.suppress(FileNotFoundError, psutil.NoSuchProcess):
            pid = (self.directory / self.name / "postmaster.pid").read_text().split()[0]
            postmaster = psutil.Process(abs(int(pid)))
            postmaster.send_signal(signal.SIGQUIT)
            psutil.wait_procs([postmaster], timeout=5)
        for child in children:
            with contextlib.suppress(psutil.NoSuchProcess):
                child.kill()

    def status(self, path="patroni"):
        """Returns the response of Patroni's REST API."""
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"http://{self.api}/{path}", timeout=10) as response:
            return json.load(response)

    def query(self, statement):
        """Returns the first column of the first row, if the statement has one."""
        options = {"host": HOST, "port": self.port, "user": "postgres", "connect_timeout": 10}
        with psycopg.connect(autocommit=True, **options) as connection:
            cursor = connection.execute(statement)
            return cursor.fetchone()[0] if cursor.description else None
