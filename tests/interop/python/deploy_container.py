"""Builds the example images, and runs their containers in namespaces without a container engine."""

import itertools
import json
import os
import shutil
import signal
import subprocess
import time
from pathlib import Path

REPOSITORY = Path(os.environ["REPOSITORY"])
EXAMPLES = REPOSITORY / "examples/deploy"
HOST_NUMBERS = itertools.count(1)


def run(*command, **options):
    """Returns the output of a command that must succeed."""
    done = subprocess.run(
        command, capture_output=True, text=True, timeout=600, check=False, **options
    )
    assert done.returncode == 0, f"{command}: exit code {done.returncode}\n{done.stderr}"
    return done.stdout.strip()


def eventually(what, condition):
    """Waits until the condition is true and fails no assertion."""
    deadline, failure = time.monotonic() + 180, ""
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except AssertionError as error:
            failure = error
        time.sleep(0.3)
    raise AssertionError(f"timed out waiting for {what} {failure}")


def mount_overlay(base, changes, target):
    """Mounts a view of `base` whose changes are written to the directory `changes`."""
    run("mkdir", "-p", changes / "files", changes / "overlay", target)
    options = f"lowerdir={base},upperdir={changes}/files,workdir={changes}/overlay"
    run("mount", "-t", "overlay", "-o", options, "none", target)


class Image:
    """The image that was last selected, among those that a test has built."""

    def __init__(self, work):
        self.work = work
        self.config = self.root = None
        # buildah keeps a cache in /var/lib regardless of its options.
        mount_overlay("/var/lib", work / "var-lib", "/var/lib")
        self.hosts = work / "hosts"
        self.hosts.touch()
        # The test resolves the same names as the containers.
        run("mount", "--bind", self.hosts, "/etc/hosts")

    def buildah(self, *arguments):
        return run(
            "buildah", "--root", self.work / "images", "--storage-driver=overlay", *arguments
        )

    def add_base(self, name, root, *settings):
        base = self.buildah("from", "scratch")
        self.buildah("add", base, root, "/")
        self.buildah("config", "--env", "PATH=/usr/local/bin:/usr/sbin:/usr/bin", *settings, base)
        self.buildah("commit", base, name)

    def build(self, name, *arguments):
        self.buildah("build", "--isolation=chroot", "--pull-never", "-t", name, *arguments)
        self.select(name)

    def select(self, name):
        self.config = json.loads(self.buildah("inspect", "--type=image", name))["OCIv1"]["config"]
        self.root = Path(self.buildah("mount", self.buildah("from", "--pull-never", name)))

    def build_kvctl(self, debian, program):
        """Builds the last stage of the Dockerfile, on a local base image and with this program."""
        self.add_base("docker.io/library/debian:bookworm-slim", debian)
        build, trusted = self.work / "build", "etc/ssl/certs/ca-certificates.crt"
        run("install", "-D", "--strip", program, build / "out/kvctl")
        run("install", "-D", "-m", "644", f"/{trusted}", build / trusted)
        context = f"--build-context=build={build}"
        self.build("kvctl", context, "-f", EXAMPLES / "Dockerfile", REPOSITORY)

    def publish(self, addresses):
        """Sets the host names that all containers resolve, in place of DNS."""
        addresses = {"localhost": "127.0.0.1", **addresses}
        text = "".join(f"{ip} {name}\n" for name, ip in addresses.items())
        if text != self.hosts.read_text():
            self.hosts.write_text(text)


class Container:
    """A process with its own address, PID namespace and read-only root file system."""

    def __init__(self, image, name, arguments, environment, mounts, user=None):
        number = next(HOST_NUMBERS)
        self.ip = f"192.0.2.{number}"
        name = f"{name}.{number}"
        run(REPOSITORY / "tests/interop/deploy/add-host.sh", name, str(number))
        root = self.mount(image, image.work / name, {"/etc/hosts": image.hosts, **mounts})
        uid, gid = user or image.config["User"].split(":")
        self.environment = dict(it.split("=", 1) for it in image.config["Env"]) | environment
        self.prefix = [
            *(shutil.which("nsenter"), f"--net=/run/netns/{name}", shutil.which("unshare")),
            *("--pid", "--fork", "--mount-proc", f"--root={root}"),
            *(f"--wd={image.config['WorkingDir']}", f"--setuid={uid}", f"--setgid={gid}"),
        ]
        command = [*self.prefix, *image.config["Entrypoint"], *arguments]
        with open(image.work / f"{name}.log", "w") as log:
            self.process = subprocess.Popen(command, env=self.environment, stdout=log, stderr=log)

    @staticmethod
    def mount(image, directory, mounts):
        root = directory / "root"
        mount_overlay(image.root, directory, root)
        for target, source in {"/dev/null": Path("/dev/null"), **mounts}.items():
            path = root / target.lstrip("/")
            (path if source.is_dir() else path.parent).mkdir(parents=True, exist_ok=True)
            if not path.exists():
                path.touch()
            run("mount", "--bind", source, path)
        run("mount", "-o", "remount,bind,ro", root)
        return root

    def exec(self, *command, stdin=None):
        return run(*self.prefix, *command, env=self.environment, input=stdin)

    def signal(self, number):
        os.kill(int(run("pgrep", "--parent", str(self.process.pid))), number)

    def stop(self):
        """Sends SIGTERM, which the server must handle although it has PID 1."""
        self.signal(signal.SIGTERM)
        assert self.process.wait(60) == 0, "the server did not shut down gracefully"
