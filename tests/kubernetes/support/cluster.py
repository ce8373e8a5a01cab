"""The Kubernetes cluster under test."""

import shlex
from contextlib import contextmanager

from .commands import SUITE, CommandFailed, run, wait_for


class Cluster:
    """An existing cluster. Every command names `context`, so the current context is never used."""

    def __init__(self, context, load_command, prefix=()):
        self.context = context
        self.load_command = shlex.split(load_command)
        self.prefix = prefix

    def run(self, *command, **options):
        """Runs a program in the network namespace from which the API server is reachable."""
        return run(*self.prefix, *command, **options)

    def kubectl(self, *arguments, **options):
        return self.run("kubectl", "--context", self.context, *arguments, **options)

    def helm(self, *arguments, **options):
        return self.run("helm", "--kube-context", self.context, *arguments, **options)

    def has_image(self, name):
        """Returns whether the image is known to be on every node."""
        return False

    def load_image(self, archive):
        run(*self.load_command, archive)

    def provide_volumes(self):
        """Does nothing, because an existing cluster has its own provisioner."""


class LocalCluster(Cluster):
    """The single-node cluster of the `cluster` script. `run` executes on its node, which can reach pods."""

    def __init__(self, directory):
        self.directory = directory
        self.script = ("env", f"CLUSTER_DIR={directory}", str(SUITE / "cluster"))
        super().__init__("test", shlex.join([*self.script, "load"]), (*self.script, "run"))

    def control(self, *arguments):
        """Runs a command of the `cluster` script."""
        return run(*self.script, *arguments)

    def is_running(self):
        try:
            self.run("true")
        except CommandFailed:
            return False
        return True

    def has_image(self, name):
        return f"docker.io/library/{name}" in self._containerd("images", "list", "--quiet").split()

    def provide_volumes(self):
        self.control("volumes")

    def signal(self, pod, signal):
        """Sends a signal, such as "KILL", to the main process of a Pod object."""
        container = pod["status"]["containerStatuses"][0]["containerID"].removeprefix("containerd://")
        self._containerd("tasks", "kill", "--signal", f"SIG{signal}", container)

    @contextmanager
    def without_kubelet(self):
        self.control("stop", "kubelet")
        try:
            yield
        finally:
            self.control("start", "kubelet")

    @contextmanager
    def without_dns_cache(self):
        self._restart_dns(cache_seconds=0)
        try:
            yield
        finally:
            self._restart_dns(cache_seconds=30)

    def _restart_dns(self, cache_seconds):
        self.control("stop", "coredns")
        run("env", f"DNS_CACHE_SECONDS={cache_seconds}", *self.script, "start", "coredns")
        wait_for("CoreDNS", lambda: self.run("getent", "hosts", "kubernetes.default.svc.cluster.local"))

    def _containerd(self, *arguments):
        return self.run("ctr", "--namespace", "k8s.io", *arguments)
