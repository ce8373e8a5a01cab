"""The Kubernetes namespace of one scenario."""

import base64
import json
import re
import secrets
import subprocess
import time
from contextlib import contextmanager

from .commands import CommandFailed, wait_for

RESTRICTED = {
    "runAsNonRoot": True,
    "runAsUser": 65532,
    "allowPrivilegeEscalation": False,
    "capabilities": {"drop": ["ALL"]},
    "seccompProfile": {"type": "RuntimeDefault"},
}


def is_terminating(pod):
    return "deletionTimestamp" in pod["metadata"]


def is_ready(pod):
    return any(each["type"] == "Ready" and each["status"] == "True" for each in pod["status"].get("conditions", []))


class Namespace:
    """A new namespace that enforces the Pod Security Standard "restricted"."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.name = f"dwell-test-{secrets.token_hex(3)}"
        cluster.provide_volumes()
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        self.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": self.name, "labels": labels}})

    def kubectl(self, *arguments, **options):
        if arguments[0] not in ("get", "logs"):
            print(time.strftime("%T"), "kubectl", *arguments)
        return self.cluster.kubectl("--namespace", self.name, *arguments, **options)

    def helm(self, *arguments, **options):
        print(time.strftime("%T"), "helm", *arguments)
        return self.cluster.helm("--namespace", self.name, *arguments, **options)

    def get(self, *arguments):
        """Returns one object, or a list if the arguments do not name one."""
        result = json.loads(self.kubectl("get", *arguments, "--output=json"))
        return result.get("items", result)

    def apply(self, manifest):
        """Applies YAML text or a dictionary."""
        text = manifest if isinstance(manifest, str) else json.dumps(manifest)
        return self.kubectl("apply", "--filename=-", stdin=text)

    def secret(self, name):
        """Returns the decoded data of a Secret."""
        return {key: base64.b64decode(value).decode() for key, value in self.get("secret", name)["data"].items()}

    def refresh_secrets(self):
        """Annotates all pods, which makes the kubelet update their mounted Secrets immediately."""
        self.kubectl("annotate", "pods", "--all", "--overwrite", f"refreshed={time.time()}")

    def start_pod(self, name, image, command, env=None, volumes=None, spec=None):
        """Creates a pod. `volumes` maps names to volume sources, each of which is mounted at /NAME."""
        volumes = volumes or {}
        container = {
            "name": "main",
            "image": image,
            "command": command,
            "env": [{"name": key, "value": value} for key, value in (env or {}).items()],
            "volumeMounts": [{"name": key, "mountPath": f"/{key}"} for key in volumes],
            "securityContext": RESTRICTED,
            # A pod without a request gets almost no CPU on a busy node, which would look like an outage.
            "resources": {"requests": {"cpu": "250m"}},
        }
        spec = {
            "containers": [container],
            "volumes": [{"name": key, **source} for key, source in volumes.items()],
            "restartPolicy": "Never",
            "enableServiceLinks": False,
            "terminationGracePeriodSeconds": 1,
            # Clients must outlive a simulated failure of the only node.
            "tolerations": [{"operator": "Exists"}],
            **(spec or {}),
        }
        self.apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec})

    def wait_finished(self, pod):
        """Waits until a pod has exited, and returns its log. Raises `CommandFailed` if the pod failed."""
        phases = {"Succeeded", "Failed"}
        phase = wait_for(f"{pod} to exit", lambda: phases & {self.get("pod", pod)["status"]["phase"]})
        log = self.kubectl("logs", pod)
        if "Failed" in phase:
            raise CommandFailed([pod], log)
        return log

    def http(self, pod, port, path):
        """Sends a GET request to a pod through the API server, and returns the response body."""
        return self.kubectl("get", "--raw", f"/api/v1/namespaces/{self.name}/pods/{pod}:{port}/proxy{path}")

    @contextmanager
    def port_forward(self, pod, port, address):
        """Runs `kubectl port-forward` on `address`, and yields the local port."""
        forward = ["kubectl", "--context", self.cluster.context, "--namespace", self.name, "port-forward"]
        # Signals do not cross nsenter, so the shell stops kubectl when its stdin closes.
        shell = ["sh", "-c", '"$@" 2>&1 & read _; kill $!', "sh"]
        command = [*self.cluster.prefix, *shell, *forward, f"--address={address}", pod, f":{port}"]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
            line = process.stdout.readline()
            match = re.search(r":(\d+) ->", line)
            assert match, line
            yield int(match[1])

    def diagnostics(self):
        """Returns the namespace's objects, events and logs as text."""
        commands = [
            ("get", "pods,statefulsets,jobs,persistentvolumeclaims,secrets", "--output=wide"),
            ("get", "events", "--sort-by=.lastTimestamp"),
        ]
        for pod in self.get("pods"):
            logs = ("logs", pod["metadata"]["name"], "--tail=300")
            commands += [logs, (*logs, "--previous")]
        sections = []
        for command in (*commands, ("get", "pods", "--output=yaml")):
            try:
                output = self.kubectl(*command)
            except CommandFailed as error:
                output = error.output
            sections.append(f"### kubectl {' '.join(command)}\n{output}")
        return "\n".join(sections)

    def delete(self):
        """Starts deleting the namespace, without waiting for graceful termination."""
        # A terminating namespace rejects replacement pods.
        self.kubectl("delete", "namespace", self.name, "--wait=false", "--ignore-not-found")
        self.kubectl("delete", "pods,statefulsets", "--all", "--grace-period=1", "--wait=false")
