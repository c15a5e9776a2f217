"""The python-etcd3 client of the suite client-faults, which describes its protocol."""

import os
import sys
import threading
import time
import traceback

import etcd3


def connect():
    host, port = sys.argv[2].removeprefix("http://").split(":")
    client = etcd3.client(host, port, user="root", password=sys.argv[1], timeout=20)
    # grpcio refuses call credentials without TLS. The library also sends the token as metadata.
    client.call_credentials = client.watcher._credentials = None
    return client


def report(line):
    os.write(1, f"{line}\n".encode())


def watch():
    revision = 1
    while True:
        try:
            with connect() as client:
                events, _ = client.watch("watched", start_revision=revision)
                for event in events:
                    revision = event.mod_revision + 1
                    report(event.version)
        except Exception:  # noqa: BLE001
            traceback.print_exc()
        report("reopened")
        time.sleep(1)


def hold_lease(key):
    client = connect()
    lease = client.lease(5)
    client.put(key, "", lease)

    def refresh():
        while True:
            time.sleep(5 / 3)
            try:
                lease.refresh()
            except Exception:  # noqa: BLE001
                traceback.print_exc()

    threading.Thread(target=refresh, daemon=True).start()
    return True


def work(client, key):
    if key.startswith("lease/"):
        return hold_lease(key)
    lease = client.lease(60)
    client.put(key, "1", lease)
    lease.refresh()
    steps = client.transactions
    return client.transaction([steps.value(key) == "1"], [steps.put(key, "2")], [])[0]


def main():
    client = connect()
    threading.Thread(target=watch, daemon=True).start()
    for key in sys.stdin:
        try:
            report("ok" if work(client, key.strip()) else "failed")
        except Exception:  # noqa: BLE001
            traceback.print_exc()
            report("failed")


main()
