"""The checks of the suite `etcd-image`. Its work directory has `base` and `archive`."""

import signal
import socket
import sys
import threading
from pathlib import Path

from deploy_container import Container, Image, eventually, run

NAMES = ["etcd-0", "etcd-1", "etcd-2"]
NAME_SERVER = "192.0.2.254"
DOMAIN = "cluster.test"
ADDRESSES = {}


def serve_names(listener):
    """A DNS server for `ADDRESSES`. As in a Pod, short names need the search list."""
    while True:
        query, client = listener.recvfrom(512)
        end, labels = 12, []
        while query[end]:
            labels.append(query[end + 1 : end + 1 + query[end]].decode())
            end += 1 + query[end]
        question = query[12 : end + 5]
        address = ADDRESSES.get(".".join(labels))
        has_record = address is not None and question.endswith(b"\0\1\0\1")
        header = query[:2] + bytes(
            [0x81, 0x80 if address else 0x83, 0, 1, 0, has_record, 0, 0, 0, 0]
        )
        record = b"\xc0\x0c\0\1\0\1\0\0\0\0\0\4" + socket.inet_aton(address) if has_record else b""
        listener.sendto(header + question + record, client)


def start(image, name, arguments):
    volume, resolver = image.work / name, image.work / "resolv.conf"
    run("install", "-d", "-o", "1001", "-g", "1001", "-m", "700", volume)
    resolver.write_text(f"nameserver {NAME_SERVER}\nsearch other.test {DOMAIN}\noptions ndots:5\n")
    container = Container(
        image, name, arguments, {}, {"/data": volume, "/etc/resolv.conf": resolver}
    )
    ADDRESSES[f"{name}.{DOMAIN}"] = container.ip
    return container


def start_member(image, name):
    flags = {
        "name": name,
        "data-dir": "/data/etcd",
        "listen-client-urls": "http://0.0.0.0:2379",
        "listen-peer-urls": "http://0.0.0.0:2380",
        "advertise-client-urls": f"http://{name}:2379",
        "initial-advertise-peer-urls": f"http://{name}:2380",
        "initial-cluster": ",".join(f"{it}=http://{it}:2380" for it in NAMES),
    }
    return start(image, name, [f"--{flag}={value}" for flag, value in flags.items()])


def wait_until_healthy(member):
    eventually("the probe", lambda: member.exec("etcdctl", "endpoint", "health") is not None)


def main():
    image = Image(Path(sys.argv[1]))
    listener = socket.socket(type=socket.SOCK_DGRAM)
    listener.bind((NAME_SERVER, 53))
    threading.Thread(target=serve_names, args=[listener], daemon=True).start()
    image.publish({})

    print("-- etcd's image", flush=True)
    settings = ["--user=1001:1001", '--entrypoint=["etcd"]', "--workingdir=/", "--port=2379"]
    image.add_base("etcd", image.work / "base", *settings)
    image.select("etcd")
    base_config = image.config
    members = {name: start_member(image, name) for name in NAMES}
    wait_until_healthy(members["etcd-0"])
    members["etcd-0"].exec("etcdctl", "put", "ana", "4")
    version = members["etcd-0"].exec("etcd", "--version")

    print("-- the replacement", flush=True)
    archive = image.work / "archive"
    dockerfile = archive / "share/doc/kvctl/examples/etcd.Dockerfile"
    image.build("replaced", "-f", dockerfile, "--build-arg", "BASE=etcd", archive)
    assert image.config == base_config, image.config
    assert not (image.root / "lib").exists() and not (image.root / "bin").exists()
    for name in NAMES:
        members[name].signal(signal.SIGKILL)
        members[name].process.wait(60)
        members[name] = member = start_member(image, name)
        wait_until_healthy(member)

    print("-- the tools of the image", flush=True)
    assert member.exec("etcdctl", "get", "ana", "--print-value-only") == "4"
    assert member.exec("kvctl", "-e", "etcd-0:2380", "get", "ana") == "4"
    image.publish({"In-Hosts": member.ip})
    assert member.exec("kvctl", "-e", "in-HOSTS:2380", "get", "ana") == "4"
    member.exec("etcdctl", "endpoint", "health", "--cluster")
    member.exec("etcdctl", "snapshot", "save", "/data/back.db")
    member.exec("etcdutl", "snapshot", "restore", "/data/back.db", "--data-dir", "/data/restored")
    assert member.exec("etcd.original", "--version") == version
    proxy = start(image, "proxy", ["gateway", "start", "--endpoints=etcd-0:2379"])
    get = ("etcdctl", "--endpoints=127.0.0.1:23790", "get", "ana", "--print-value-only")
    eventually("the gateway", lambda: proxy.exec(*get) == "4")
    for member in members.values():
        member.stop()


if __name__ == "__main__":
    main()
