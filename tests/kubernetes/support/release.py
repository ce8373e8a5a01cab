"""A Helm release of Dwell."""

import json
import re
import secrets
from contextlib import contextmanager

from .commands import ROOT, failure, wait_for
from .namespace import is_ready, is_terminating

CHART = ROOT / "deploy/helm/dwell"
SERVERS = "--selector=app.kubernetes.io/component=server"
BINARY = "/usr/local/bin/dwell"
CA_VOLUME = {"secret": {"secretName": "dwell-tls", "optional": True, "items": [{"key": "ca.crt", "path": "ca.crt"}]}}


def merge(base, changes):
    """Merges Helm values recursively."""
    return base | {
        key: merge(base.get(key, {}), value) if isinstance(value, dict) else value for key, value in changes.items()
    }


class Release:
    """The release `dwell` in a namespace. `values` accumulates the values of successful installs and upgrades."""

    def __init__(self, namespace, tag):
        self.namespace = namespace
        self.chart = CHART
        self.host = f"dwell.{namespace.name}.svc.cluster.local"
        self.pod_host = f"dwell-{{ordinal}}.dwell-peers.{namespace.name}.svc.cluster.local"
        self.values = {
            "image": {"tag": tag},
            "amqp": {"enabled": True},
            "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}},
            "lifecycle": {"withdrawalSeconds": 2},
        }

    def install(self, values=None):
        """Installs the chart and waits until all pods are ready."""
        self._helm("install", values)
        self.wait_ready()

    def upgrade(self, values=None, *flags, wait=True):
        self._helm("upgrade", values, *flags)
        if wait:
            self.wait_ready()

    def refused(self, values):
        """Asserts that an upgrade fails without changing the StatefulSet. Returns Helm's output and the Jobs' logs."""
        before = self.namespace.get("statefulset/dwell")["spec"]
        output = failure(self.upgrade, values, wait=False)
        assert self.namespace.get("statefulset/dwell")["spec"] == before, "a refused upgrade changed the StatefulSet"
        return output + self.namespace.kubectl("logs", "--selector=job-name", "--ignore-errors")

    def roll(self, wait=True):
        """Upgrades the release with a change that replaces every pod."""
        self.upgrade({"podAnnotations": {"rollout": secrets.token_hex(4)}}, wait=wait)

    def rollback(self, *revision):
        self.namespace.helm("rollback", "dwell", *revision, "--timeout=90s")
        self.values = json.loads(self.namespace.helm("get", "values", "dwell", "--output=json"))
        self.wait_ready()

    def template(self, values=None, *flags):
        return self._helm("template", values, *flags)

    def uninstall(self):
        self.namespace.helm("uninstall", "dwell")
        wait_for("all pods to stop", lambda: not self.pods())

    def _helm(self, action, changes, *flags):
        values = merge(self.values, changes or {})
        arguments = (action, "dwell", self.chart, "--values=-", "--timeout=90s", *flags)
        output = self.namespace.helm(*arguments, stdin=json.dumps(values))
        self.values = values
        return output

    def scale(self, replicas):
        self.namespace.kubectl("scale", "statefulset/dwell", f"--replicas={replicas}")

    def pods(self):
        """Returns the server pods by name."""
        return {pod["metadata"]["name"]: pod for pod in self.namespace.get("pods", SERVERS)}

    def containers(self):
        """Returns the container ID of each pod, which changes when the pod is replaced or restarted."""
        return {
            name: pod["status"].get("containerStatuses", [{}])[0].get("containerID")
            for name, pod in self.pods().items()
        }

    def wait_ready(self):
        """Waits until exactly the desired pods exist, and all of them are up to date and ready."""

        def ready():
            objects = self.namespace.get("statefulsets,pods", "--selector=app.kubernetes.io/instance=dwell")
            assert objects and objects[0]["kind"] == "StatefulSet", "the StatefulSet is missing"
            desired, status = objects[0], objects[0]["status"]
            assert status.get("observedGeneration") == desired["metadata"]["generation"], "the status is stale"
            pods = [each for each in objects if re.fullmatch(r"dwell-\d+", each["metadata"]["name"])]
            for pod in pods:
                name, revision = pod["metadata"]["name"], pod["metadata"]["labels"]["controller-revision-hash"]
                assert not is_terminating(pod), f"{name} is terminating"
                assert is_ready(pod), f"{name} is not ready"
                assert revision == status["updateRevision"], f"{name} is not updated"
            return len(pods) == desired["spec"]["replicas"]

        wait_for("the rollout", ready, timeout=180)

    def wait_delayed(self, *names):
        """Waits until one of the pods reports that it delays its termination, and returns the event's message."""
        uids = {pod["metadata"]["uid"] for name, pod in self.pods().items() if name in names}

        def message():
            if not uids & {pod["metadata"]["uid"] for pod in self.pods().values()}:
                raise RuntimeError(f"{names} stopped instead of waiting")
            events = self.namespace.get("events", "--field-selector=reason=TerminationDelayed")
            return "\n".join(event["message"] for event in events if event["involvedObject"].get("uid") in uids)

        return wait_for(f"a TerminationDelayed event for {names}", message, timeout=60)

    @contextmanager
    def pod_down(self, name):
        """Keeps a pod from running, by replacing its image with one that does not exist."""
        image = self.pods()[name]["spec"]["containers"][0]["image"]
        self.namespace.kubectl("set", "image", f"pod/{name}", "dwell=localhost:1/missing")
        wait_for(f"{name} to stop", lambda: not is_ready(self.pods()[name]))
        yield
        self.namespace.kubectl("set", "image", f"pod/{name}", f"dwell={image}")

    def dwell(self, *arguments, pod="dwell-0", **options):
        """Runs the CLI in a server pod, with the pod's credentials."""
        return self.namespace.kubectl("exec", "--stdin", pod, "--", BINARY, *arguments, **options)

    def query(self, *arguments, **options):
        """Runs the CLI in a server pod, and returns its JSON lines."""
        return [json.loads(line) for line in self.dwell(*arguments, "--output=json", **options).splitlines()]

    def members(self):
        """Returns the status of each cluster member by pod name."""
        rows = self.query("status")
        return {row["client_address"].split(".")[0]: row for row in rows if "client_address" in row}

    def pod_with_role(self, role):
        """Returns the name of a pod that is the "leader" or a "follower" of the default namespace."""
        return wait_for(f"a {role}", lambda: [pod for pod, row in self.members().items() if row.get("role") == role])[0]

    def wait_healthy(self, count):
        """Waits until the first `count` pods are the only members, and every namespace is fully replicated on them."""

        def healthy():
            members = self.members()
            assert set(members) == {f"dwell-{ordinal}" for ordinal in range(count)}, f"the members are {list(members)}"
            assert all(row.get("role") in ("leader", "follower") for row in members.values()), members
            nodes = {row["node_id"] for row in members.values()}
            for row in self.query("namespace", "list"):
                assert row["leader_id"] in nodes and not row["moving"], row
                assert set(row["node_ids"]) <= nodes and len(row["node_ids"]) == row["replicas"], row
            return True

        wait_for(f"{count} healthy members", healthy, timeout=60)

    def as_client(self, *arguments, password=None, port=7600, spec=None):
        """Runs the CLI as `admin` in a new pod, which has no node certificate and may write to /scratch."""
        pod = f"cli-{secrets.token_hex(3)}"
        env = {
            "DWELL_SERVER": f"{self.host}:{port}",
            "DWELL_TLS_CA": "/tls/ca.crt",
            "DWELL_USER": "admin",
            "DWELL_PASSWORD": password or self.namespace.secret("dwell-admin")["password"],
        }
        volumes = {"tls": CA_VOLUME, "scratch": {"emptyDir": {}}}
        self.namespace.start_pod(pod, f"dwell:{self.values['image']['tag']}", [BINARY, *arguments], env, volumes, spec)
        return self.namespace.wait_finished(pod)

    def metric(self, pod, name):
        """Returns the first sample of a metric."""
        return float(re.search(rf"^{name}(?:{{.*}})? (\S+)", self.namespace.http(pod, 7602, "/metrics"), re.M)[1])
