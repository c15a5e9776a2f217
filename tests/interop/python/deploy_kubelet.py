"""A control plane that stores its objects in kvctl, and a substitute for the kubelet and DNS."""

import base64
import json
import os
import re
import secrets
import shutil
import ssl
import subprocess
import threading
import time
import traceback
import urllib.request

from deploy_container import Container, eventually, run

SERVER = "https://127.0.0.1:6443"
PODS = "/api/v1/namespaces/kvctl/pods"
CONTROLLERS = "statefulset,disruption,endpointslice,serviceaccount,pvc-protection"
ZONE = "topology.kubernetes.io/zone"
# The zone and the CPUs of each node. The scheduler prefers large nodes, which are all in one zone.
NODES = [("a", 64), ("a", 64), ("a", 64), ("b", 1), ("c", 1)]


class ControlPlane:
    """The API server, controllers and scheduler. kubectl finds them through KUBECONFIG."""

    def __init__(self, work):
        self.work, self.token = work, secrets.token_hex()
        certificate = (
            "req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -subj /CN=api"
        )
        run("openssl", *certificate.split(), "-addext", "subjectAltName=IP:127.0.0.1", cwd=work)
        (work / "tokens.csv").write_text(f"{self.token},admin,admin,system:masters\n")
        cluster = {"server": SERVER, "certificate-authority": "cert.pem"}
        kubeconfig = {
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        (work / "kubeconfig").write_text(json.dumps(kubeconfig))
        os.environ.update(KUBECONFIG=f"{work}/kubeconfig", KUBECACHEDIR=f"{work}/kubecache")
        self.tls = ssl.create_default_context(cafile=work / "cert.pem")
        self.spawn("kvctl serve --id s1")
        self.spawn(
            "kube-apiserver --etcd-servers=http://127.0.0.1:2379 --bind-address=127.0.0.1"
            " --advertise-address=192.0.2.254 --endpoint-reconciler-type=none"
            " --service-cluster-ip-range=198.51.100.0/24 --token-auth-file=tokens.csv"
            " --tls-cert-file=cert.pem --tls-private-key-file=key.pem --authorization-mode=RBAC"
            f" --service-account-issuer={SERVER} --service-account-key-file=key.pem"
            " --service-account-signing-key-file=key.pem"
            " --disable-admission-plugins=TaintNodesByCondition"
        )
        eventually("kube-apiserver", lambda: run("kubectl", "get", "--raw", "/readyz"))
        self.spawn(
            "kube-controller-manager --kubeconfig=kubeconfig --secure-port=0 --leader-elect=false"
            f" --controllers={CONTROLLERS}"
        )
        self.start_scheduler()

    def start_scheduler(self):
        for number, (zone, cpus) in enumerate(NODES):
            name = f"node-{number}"
            metadata = {"name": name, "labels": {"kubernetes.io/hostname": name, ZONE: zone}}
            status = {"capacity": {"cpu": str(cpus), "memory": f"{4 * cpus}Gi", "pods": "10"}}
            self.call("POST", "/api/v1/nodes", {"metadata": metadata, "status": status})
        # No driver binds volumes here, and only the rules of the manifests may spread the Pods.
        plugins = {
            "multiPoint": {"disabled": [{"name": "VolumeBinding"}, {"name": "VolumeZone"}]},
            "score": {"disabled": [{"name": "PodTopologySpread"}]},
        }
        config = {
            "apiVersion": "kubescheduler.config.k8s.io/v1",
            "kind": "KubeSchedulerConfiguration",
            "clientConnection": {"kubeconfig": "kubeconfig"},
            "leaderElection": {"leaderElect": False},
            "profiles": [{"schedulerName": "default-scheduler", "plugins": plugins}],
        }
        (self.work / "scheduler.json").write_text(json.dumps(config))
        self.spawn("kube-scheduler --config=scheduler.json --secure-port=0")

    def spawn(self, command):
        with open(self.work / f"{command.split()[0]}.log", "w") as log:
            subprocess.Popen(command.split(), cwd=self.work, stdout=log, stderr=log)

    def call(self, method, path, body=None):
        kind = "merge-patch+json" if method == "PATCH" else "json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": f"application/{kind}"}
        data = body and json.dumps(body).encode()
        request = urllib.request.Request(SERVER + path, data, headers, method=method)
        with urllib.request.urlopen(request, context=self.tls, timeout=60) as response:
            return json.load(response)

    def get(self, path):
        return self.call("GET", path)


class Kubelet:
    """Runs the Pods of the namespace kvctl, reports their readiness, and publishes their names."""

    def __init__(self, api, image):
        self.api, self.image = api, image
        self.containers = {}
        self.ready = {}
        # The lowest number of ready Pods since a test reset it.
        self.fewest_ready = 0
        threading.Thread(target=self.run, daemon=True).start()

    def run(self):
        try:
            while True:
                for pod in self.api.get(PODS)["items"]:
                    self.sync(pod)
                    self.fewest_ready = min(self.fewest_ready, sum(self.ready.values()))
                self.publish_names()
                time.sleep(0.3)
        except Exception:  # noqa: BLE001 - Any failure of this thread must fail the suite.
            traceback.print_exc()
            os._exit(1)

    def sync(self, pod):
        name = pod["metadata"]["name"]
        if "nodeName" not in pod["spec"]:
            return
        if "deletionTimestamp" in pod["metadata"]:
            self.ready[name] = False
            if name in self.containers:
                self.containers.pop(name).stop()
            self.api.call("DELETE", f"{PODS}/{name}", {"gracePeriodSeconds": 0})
        else:
            if name not in self.containers:
                self.containers[name] = self.start(pod)
            self.report(pod, self.containers[name])

    def start(self, pod):
        spec, security = pod["spec"]["containers"][0], pod["spec"]["securityContext"]
        environment = {}

        def expand(text):
            return re.sub(r"\$\((\w+)\)", lambda match: environment[match[1]], text)

        for variable in spec["env"]:
            if "valueFrom" in variable:
                section, field = variable["valueFrom"]["fieldRef"]["fieldPath"].split(".")
                environment[variable["name"]] = pod[section][field]
            else:
                environment[variable["name"]] = expand(variable["value"])
        volumes = {it["name"]: self.volume(pod, it) for it in pod["spec"]["volumes"]}
        mounts = {it["mountPath"]: volumes[it["name"]] for it in spec["volumeMounts"]}
        user = security["runAsUser"], security["runAsGroup"]
        arguments = [expand(it) for it in spec["args"]]
        return Container(self.image, pod["metadata"]["name"], arguments, environment, mounts, user)

    def volume(self, pod, volume):
        """Returns a directory that, as in Kubernetes, belongs to root and to the Pod's fsGroup."""
        group = pod["spec"]["securityContext"]["fsGroup"]
        objects = "/api/v1/namespaces/kvctl"
        if claim := volume.get("persistentVolumeClaim"):
            claim = self.api.get(f"{objects}/persistentvolumeclaims/{claim['claimName']}")
            directory = self.image.work / claim["metadata"]["uid"]
            run("install", "-d", "-g", str(group), "-m", "2770", directory)
            return directory
        directory = self.image.work / f"{pod['metadata']['uid']}-{volume['name']}"
        if "emptyDir" in volume:
            run("install", "-d", "-g", str(group), "-m", "2777", directory)
            return directory
        run("install", "-d", directory)
        for source in volume["projected"]["sources"]:
            ((kind, reference),) = source.items()
            data = self.api.get(f"{objects}/{kind.lower()}s/{reference['name']}")["data"]
            for name, text in data.items():
                path = directory / name
                path.write_bytes(base64.b64decode(text) if kind == "secret" else text.encode())
                path.chmod(volume["projected"]["defaultMode"])
                shutil.chown(path, group=group)
        return directory

    def probe(self, pod, kind):
        spec = pod["spec"]["containers"][0]
        target = spec[kind]["httpGet"]
        (port,) = (it["containerPort"] for it in spec["ports"] if it["name"] == target["port"])
        url = f"http://{self.containers[pod['metadata']['name']].ip}:{port}{target['path']}"
        try:
            urllib.request.urlopen(url, timeout=spec[kind]["timeoutSeconds"]).close()
        except OSError:
            return False
        return True

    def report(self, pod, container):
        name, spec = pod["metadata"]["name"], pod["spec"]["containers"][0]
        assert container.process.poll() is None, f"{name} exited"
        attempts = range(spec["readinessProbe"]["failureThreshold"] if self.ready.get(name) else 1)
        ready = self.probe(pod, "startupProbe") if not self.ready.get(name) else True
        ready = ready and any(self.probe(pod, "readinessProbe") for _ in attempts)
        self.ready[name] = ready
        state = {"name": spec["name"], "image": spec["image"], "imageID": "", "restartCount": 0}
        status = {
            "phase": "Running",
            "podIP": container.ip,
            "conditions": [{"type": "Ready", "status": str(ready)}],
            "containerStatuses": [{**state, "ready": ready}],
        }
        self.api.call("PATCH", f"{PODS}/{name}/status", {"status": status})

    def publish_names(self):
        """Resolves names as cluster DNS does. A Service resolves to one of its ready Pods."""
        addresses = {}
        slices = self.api.get("/apis/discovery.k8s.io/v1/namespaces/kvctl/endpointslices")
        for item in slices["items"]:
            service = item["metadata"]["labels"]["kubernetes.io/service-name"] + ".kvctl.svc"
            for endpoint in item["endpoints"] or []:
                if endpoint["conditions"]["ready"]:
                    addresses[service] = endpoint["addresses"][0]
                    if "hostname" in endpoint:
                        addresses[f"{endpoint['hostname']}.{service}"] = endpoint["addresses"][0]
        self.image.publish(addresses)
