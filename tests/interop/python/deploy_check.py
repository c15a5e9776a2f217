"""The checks of the suite `manifests`. Arguments: a work directory, and a Debian root directory."""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import urllib.error
import urllib.request
from pathlib import Path

from deploy_container import EXAMPLES, REPOSITORY, Container, Image, eventually, run
from deploy_kubelet import PODS, ZONE, ControlPlane, Kubelet

KUBECTL = ("kubectl", "--namespace=kvctl")
PASSWORD = "correct-horse"


def start_compose(image, project):
    containers = {}
    for name, service in project["services"].items():
        assert Path(service["build"]["context"]) == REPOSITORY
        assert (REPOSITORY / service["build"]["dockerfile"]).is_file()
        files = project["configs"]
        mounts = {it["target"]: Path(files[it["source"]]["file"]) for it in service["configs"]}
        for volume in service["volumes"]:
            directory = image.work / f"volume-{volume['source']}"
            if not directory.exists():
                # Docker initializes a volume from the image.
                run("cp", "-a", image.root / volume["target"].lstrip("/"), directory)
            mounts[volume["target"]] = directory
        containers[name] = Container(
            image, name, service["command"], service["environment"], mounts
        )
    image.publish({name: it.ip for name, it in containers.items()})
    for name, service in project["services"].items():
        test = service["healthcheck"]["test"][1:]
        eventually(name, lambda it=containers[name], test=test: it.exec(*test) is not None)
    return containers


def check_compose(image):
    file = EXAMPLES / "compose/compose.yaml"
    project = json.loads(run("docker-compose", "--file", file, "config", "--format", "json"))
    containers = start_compose(image, project)
    containers["s1"].exec("kvctl", "set", "ana", "4", "--timeout", "60s")
    for container in containers.values():
        container.stop()
    # The new containers have new addresses and the old volumes.
    containers = start_compose(image, project)
    for name, service in project["services"].items():
        url = f"http://{name}:{service['ports'][0]['target']}/v1/kv/ana"
        assert urllib.request.urlopen(url, timeout=60).read() == b"4"
    for container in containers.values():
        container.stop()


def apply_manifests(directory):
    shutil.copytree(EXAMPLES / "kubernetes", directory, ignore=shutil.ignore_patterns("certs"))
    run(directory / "create-certificates")
    apply = ["kubectl", "apply", "--validate=strict", "--warnings-as-errors"]
    run(*apply, "-k", directory)
    run(*apply, "--dry-run=server", "-n", "kvctl", "-f", directory / "backup.yaml")
    # The control shows that the API server validates fields.
    typo = run("kubectl", "kustomize", directory).replace("readinessProbe", "readinesProbe")
    done = subprocess.run(
        [*apply, "-f", "-"], input=typo, capture_output=True, text=True, check=False
    )
    assert done.returncode != 0 and "unknown field" in done.stderr, done.stderr


class Cluster:
    """The example's StatefulSets, and the steps of docs/operating/INSTALL.md."""

    def __init__(self, image):
        self.directory = image.work / "kubernetes"
        self.api = ControlPlane(image.work)
        apply_manifests(self.directory)
        self.kubelet = Kubelet(self.api, image)

    def wait_until_ready(self, pods):
        condition = f"--for=jsonpath={{.status.currentHealthy}}={pods}"
        run(*KUBECTL, "wait", condition, "--timeout=3m", "poddisruptionbudget/kvctl")

    def kvctl(self, *arguments):
        """Runs a client with the user root's certificate against the Service."""
        options = "--cacert certs/ca.crt --cert certs/root.crt --key certs/root.key --timeout 60s"
        command = ["kvctl", "-e", "kvctl.kvctl.svc:10000", *options.split(), *arguments]
        return run(*command, cwd=self.directory)

    def as_root(self, pod, *arguments):
        """Runs a command in a Pod, logged in as root."""
        login = ["env", f"KVCTL_PASSWORD={PASSWORD}", "kvctl", "--user", "root"]
        return self.kubelet.containers[pod].exec(*login, "--timeout", "60s", *arguments)

    def uids(self):
        return {pod["metadata"]["uid"] for pod in self.api.get(PODS)["items"]}

    def bootstraps(self):
        condition = "--for=jsonpath={.status.readyReplicas}=1"
        run(*KUBECTL, "wait", condition, "--timeout=5m", "statefulset", "--all")
        assert all(self.kubelet.probe(it, "livenessProbe") for it in self.api.get(PODS)["items"])
        self.kubelet.containers["kvctl-a-0"].exec("kvctl", "health", "--wait")
        eventually("the Service", lambda: self.kvctl("set", "ana", "4"))

    def spreads_the_pods_over_zones(self):
        nodes = [f"/api/v1/nodes/{it['spec']['nodeName']}" for it in self.api.get(PODS)["items"]]
        zones = sorted(self.api.get(node)["metadata"]["labels"][ZONE] for node in nodes)
        assert zones == ["a", "b", "c"], zones

    def gives_each_pod_only_its_own_key(self):
        for pod in self.api.get(PODS)["items"]:
            name = pod["metadata"]["name"]
            keys = self.kubelet.containers[name].exec("grep", "-rl", "PRIVATE KEY", "/etc/kvctl")
            assert keys == f"/etc/kvctl/{name}.key", keys
            # The node can read every Secret that the Pod refers to, even if it is not mounted.
            assert set(re.findall(r"kvctl-\w+-tls", json.dumps(pod))) == {f"{name[:-2]}-tls"}

    def shows_the_status_with_auth(self):
        """Runs the commands of the manual, with the password in place of its prompts."""
        pod, manual = self.kubelet.containers["kvctl-a-0"], REPOSITORY / "docs/operating"
        commands = re.findall(r"^k (.+)", (manual / "INSTALL.md").read_text(), re.MULTILINE)
        for command in commands:
            login = [f"KVCTL_PASSWORD={PASSWORD}"] if "--user" in command else []
            output = pod.exec("env", *login, "kvctl", *command.split(), stdin=PASSWORD)
        assert commands[-1].endswith("status"), commands
        assert all(name in output for name in self.kubelet.containers), output
        assert "unreachable" not in output, output
        assert pod.exec("sh", "-c", "kvctl get ana || echo $?") == "15"

    def restarts_one_pod_at_a_time(self):
        self.wait_until_ready(3)
        before = self.uids()
        self.kubelet.fewest_ready = 3
        run(self.directory / "rolling-restart")
        assert self.uids().isdisjoint(before)
        assert self.kubelet.fewest_ready == 2, self.kubelet.fewest_ready
        self.wait_until_ready(3)

    def keeps_the_quorum_while_a_pod_is_down(self):
        before = self.uids()
        self.kubelet.containers["kvctl-a-0"].signal(signal.SIGSTOP)
        self.wait_until_ready(2)
        run(*KUBECTL, "set", "env", "statefulset", "--all", "KVCTL_IO_THREADS=0")
        eviction = {
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": {"name": "kvctl-c-0"},
        }
        try:
            self.api.call("POST", f"{PODS}/kvctl-c-0/eviction", eviction)
            raise AssertionError("a second Pod was evicted")
        except urllib.error.HTTPError as error:
            assert error.code == 429, error
        eventually("the Service", lambda: self.kvctl("set", "during", "outage"))
        self.kubelet.containers["kvctl-a-0"].signal(signal.SIGCONT)
        self.wait_until_ready(3)
        assert self.uids() == before

    def replaces_a_lost_volume(self):
        old = self.kubelet.containers["kvctl-b-0"]
        run(*KUBECTL, "delete", "pvc/data-kvctl-b-0", "pod/kvctl-b-0", "--timeout=3m")
        eventually("a new Pod", lambda: self.kubelet.containers.get("kvctl-b-0", old) != old)
        replace = ("member", "replace", "kvctl-b-0")
        eventually("the replacement", lambda: self.as_root("kvctl-a-0", *replace))
        self.wait_until_ready(3)
        assert self.as_root("kvctl-b-0", "get", "ana") == "4"
        # This command needs a temporary file.
        self.as_root("kvctl-b-0", "revert", "ana", "--rev", "1", "--dry-run")


def main():
    for name in [it for it in os.environ if it.startswith("KVCTL_")]:
        del os.environ[name]
    print("-- image", flush=True)
    image = Image(Path(sys.argv[1]))
    image.build_kvctl(sys.argv[2], shutil.which("kvctl"))
    print("-- Compose", flush=True)
    check_compose(image)
    print("-- Kubernetes", flush=True)
    cluster = Cluster(image)
    for check in (
        cluster.bootstraps,
        cluster.spreads_the_pods_over_zones,
        cluster.gives_each_pod_only_its_own_key,
        cluster.shows_the_status_with_auth,
        cluster.restarts_one_pod_at_a_time,
        cluster.keeps_the_quorum_while_a_pod_is_down,
        cluster.replaces_a_lost_volume,
        cluster.spreads_the_pods_over_zones,
    ):
        print("--", check.__name__, flush=True)
        check()


if __name__ == "__main__":
    main()
