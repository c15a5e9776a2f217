"""Calls the JSON gateway of the cluster of go/cmd/cluster. A cluster with TLS also has auth."""

import base64
import json
import os
import shutil
import ssl
import sys
import urllib.error
import urllib.request
from http import HTTPStatus

ENDPOINTS = os.environ["CLUSTER_ENDPOINTS"].split(",")
CA_FILE = os.environ["CLUSTER_CACERT"]
SCHEME = "https" if CA_FILE else "http"
ROOT = {"name": "root", "password": os.environ["CLUSTER_ROOT_PASSWORD"]}
PATRONI = {"name": "patroni", "password": "patroni-password"}


def encode(key):
    return base64.b64encode(key.encode()).decode()


def post(endpoint, path, request, user=ROOT):
    """Returns the response. With TLS, the user logs in first."""
    headers = {}
    if CA_FILE and user:
        headers["Authorization"] = post(endpoint, "auth/authenticate", user, user=None)["token"]
    opener = urllib.request.build_opener(
        urllib.request.ProxyHandler({}),
        urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=CA_FILE or None)),
    )
    url = f"{SCHEME}://{endpoint}/v3/{path}"
    outgoing = urllib.request.Request(url, json.dumps(request).encode(), headers)
    with opener.open(outgoing, timeout=30) as response:
        return json.load(response)


def add_patroni_user():
    """Adds a user who is limited to the keys of Patroni's scope."""
    keys = {"key": encode("/service/interop/"), "range_end": encode("/service/interop0")}
    for path, request in [
        ("user/add", PATRONI),
        ("role/add", {"name": "patroni"}),
        ("role/grant", {"name": "patroni", "perm": {"permType": "READWRITE", **keys}}),
        ("user/grant", {"user": "patroni", "role": "patroni"}),
    ]:
        post(ENDPOINTS[0], f"auth/{path}", request)
    try:
        post(ENDPOINTS[0], "kv/put", {"key": encode("/service/other/leader")}, PATRONI)
    except urllib.error.HTTPError as error:
        if error.code != HTTPStatus.FORBIDDEN:
            raise
    else:
        sys.exit("error: Patroni's user can write a key outside its prefix")


def prepare_store(directory):
    """Returns the section etcd3 of Patroni's configuration."""
    if not CA_FILE:
        return {"hosts": ENDPOINTS}
    add_patroni_user()
    # Patroni may run as another user, who cannot read the cluster's directory.
    ca_file = directory / "ca.crt"
    shutil.copyfile(CA_FILE, ca_file)
    ca_file.chmod(0o644)
    return {
        "hosts": ENDPOINTS,
        "protocol": SCHEME,
        "cacert": str(ca_file),
        "username": PATRONI["name"],
        "password": PATRONI["password"],
    }
