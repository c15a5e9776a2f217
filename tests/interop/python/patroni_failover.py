"""Tests two Patroni nodes on the cluster of go/cmd/cluster. Patroni uses the JSON gateway."""

import base64
import contextlib
import os
import shutil
import signal
import sys
import tempfile
import time
from pathlib import Path

import psycopg
from patroni_node import TTL_SECONDS, Node, prepare_directory
from patroni_store import CA_FILE, ENDPOINTS, encode, post, prepare_store

SYSTEM = os.environ["CLUSTER_SYSTEM"] + (" with TLS and a password" if CA_FILE else "")


def require(condition, problem):
    if not condition:
        sys.exit(f"error: {SYSTEM}: {problem}")


def wait_until(description, condition):
    print(f"{SYSTEM}: waiting until {description}", flush=True)
    deadline = time.monotonic() + 180
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError, psycopg.Error):
            if condition():
                return
        time.sleep(0.5)
    sys.exit(f"error: {SYSTEM}: timed out waiting until {description}")


def leader_key(endpoint):
    """Returns Patroni's leader key with its revisions and its lease."""
    key = encode("/service/interop/leader")
    return post(endpoint, "kv/range", {"key": key}).get("kvs")


def store_leader():
    statuses = [post(endpoint, "maintenance/status", {}) for endpoint in ENDPOINTS]
    return [it["header"]["member_id"] == it.get("leader") for it in statuses].index(True)


def insert_row(primary):
    return primary.query("INSERT INTO rows DEFAULT VALUES RETURNING id")


def wait_for_row(replica, row):
    wait_until(
        f"{replica.name} has row {row}", lambda: replica.query("SELECT max(id) FROM rows") == row
    )


def check_no_demotion(primary, replica):
    """Kills the store's leader. The primary must accept writes for longer than its lease's TTL."""
    leader = store_leader()
    survivor = ENDPOINTS[leader - 1]
    key = leader_key(survivor)
    require(key, "Patroni's leader key does not exist")
    started = primary.query("SELECT pg_postmaster_start_time()")
    print(f"{SYSTEM}: killing the store's leader, s{leader + 1}", flush=True)
    os.kill(int(os.environ["CLUSTER_PIDS"].split(",")[leader]), signal.SIGKILL)
    # A new leader of the store restarts the TTL, so the margin includes an election.
    deadline = time.monotonic() + TTL_SECONDS + 10
    while time.monotonic() < deadline:
        row = insert_row(primary)
        require(replica.query("SELECT pg_is_in_recovery()"), "the replica was promoted")
        time.sleep(0.5)
    require(leader_key(survivor) == key, "Patroni's leader key changed")
    require(primary.query("SELECT pg_postmaster_start_time()") == started, "the primary restarted")
    require("demot" not in primary.log.read_text().lower(), "the primary logged a demotion")
    wait_for_row(replica, row)
    return survivor, row


def check_failover(primary, replica, endpoint, row):
    """Kills the primary, and returns the seconds until the replica accepts writes."""
    start = time.monotonic()
    primary.kill()
    wait_until(f"{replica.name} accepts writes", lambda: insert_row(replica))
    seconds = time.monotonic() - start
    holder = base64.b64decode(leader_key(endpoint)[0]["value"]).decode()
    require(holder == replica.name, f"the leader key names {holder}")
    kept = replica.query(f"SELECT count(*) FROM rows WHERE id <= {row}")
    require(kept == row, f"the new primary has {kept} of {row} rows")
    return seconds


def run(directory, stack):
    python, user = prepare_directory(directory)
    store = prepare_store(directory)
    primary, replica = (Node(number, directory, store) for number in (1, 2))
    stack.callback(primary.kill)
    stack.callback(replica.kill)
    primary.start(python, user)
    wait_until(f"{primary.name} is the primary", lambda: primary.status("primary"))
    primary.query("CREATE TABLE rows (id serial)")
    replica.start(python, user)
    wait_for_row(replica, insert_row(primary))
    wait_until(f"{replica.name} is a healthy replica", lambda: replica.status("replica"))
    endpoint, row = check_no_demotion(primary, replica)
    seconds = check_failover(primary, replica, endpoint, row)
    return f"{SYSTEM}: no demotion, failover in {seconds:.0f} s with ttl {TTL_SECONDS}"


def main():
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("error: terminated"))
    directory = Path(tempfile.mkdtemp(prefix="interop-patroni-"))
    try:
        with contextlib.ExitStack() as stack:
            result = run(directory, stack)
    except BaseException:
        print(f"the logs of Patroni are in {directory}", file=sys.stderr)
        raise
    shutil.rmtree(directory)
    print(result)
    with open(os.environ.get("INTEROP_SUMMARY", os.devnull), "a") as summary:
        print(result, file=summary)


if __name__ == "__main__":
    main()
