"""Controls the client pod, which runs pods/traffic.py."""

import json
from contextlib import contextmanager

from .commands import SUITE, wait_for
from .release import CA_VOLUME

USER, PASSWORD = "traffic", "traffic-password"
EVERYTHING = ("--configure=.*", "--write=.*", "--read=.*")
# A longer pause counts as an outage. The limit leaves room for an election on a busy machine.
OUTAGE_SECONDS = 8


class Traffic:
    """Clients that publish and consume delayed messages through the Service while the `with` block runs.

    Outside of steps that allow an outage, no client may pause for `OUTAGE_SECONDS`, and no SDK call may fail.
    """

    def __init__(self, release, image, record):
        self.release = release
        self.namespace = release.namespace
        self.image = image
        self.record = record
        self.pod = "traffic"
        self.clients = ["python/default", "python/second", "pika/default"]

    def __enter__(self):
        for name in self._other_namespaces():
            self.release.dwell("namespace", "create", name)
        if not self.release.values.get("insecure"):
            self.create_user()
        self.namespace.kubectl("create", "configmap", self.pod, f"--from-file={SUITE / 'pods'}")
        self.start_script(self.pod, "traffic.py", self.pod, *self.clients)
        wait_for("the first deliveries", lambda: all(each["received"] for each in self._call("report").values()))
        self._call("reset")
        return self

    def __exit__(self, error, *_):
        if error:
            return
        self._check("after the last step")
        self._call("pause")

        def delivered():
            reports = self._call("report")
            assert not any(each["publishing"] or each["missing"] for each in reports.values()), reports
            return reports

        reports = wait_for("every confirmed message", delivered, timeout=90).values()
        totals = {key: sum(each[key] for each in reports) for key in ("confirmed", "missing", "early", "duplicates")}
        self.record("messages", totals)
        assert not totals["early"], f"messages were delivered early: {reports}"

    def create_user(self):
        if USER not in self.release.dwell("user", "list"):
            self.release.dwell("user", "add", USER, *EVERYTHING, stdin=PASSWORD)
        for name in self._other_namespaces():
            self.release.dwell("user", "set-permissions", USER, f"--namespace={name}", *EVERYTHING)

    def start_script(self, pod, script, *arguments, spec=None):
        """Runs a script from pods/ in a new pod."""
        env = {"HOST": self.release.host, "USER": USER, "PASSWORD": PASSWORD}
        volumes = {"scripts": {"configMap": {"name": self.pod}}, "tls": CA_VOLUME}
        command = ["python3", "-u", f"/scripts/{script}", *arguments]
        self.namespace.start_pod(pod, self.image, command, env, volumes, spec)

    @contextmanager
    def step(self, name, outage=False):
        """Reports each client's longest pause in the block."""
        print(f"--- {name}")
        self._assert_no_outage(f"before '{name}'", self._call("reset"))
        yield
        pauses = self._check(name, outage)
        self.record(name, "longest pause " + ", ".join(f"{key} {value:.2f} s" for key, value in pauses.items()))

    @contextmanager
    def paused(self):
        """Stops publishing and accepting deliveries, so that the pending messages stay in the broker."""
        self._call("freeze")
        wait_for("publishers to pause", lambda: not any(each["publishing"] for each in self._call("report").values()))
        yield
        assert all(each["missing"] for each in self._call("report").values()), "no messages were pending"
        self._call("resume")

    def wait_for_progress(self, messages=5):
        """Waits until every client has published and received more messages. Each publishes about 10 per second."""
        before = self._call("report")

        def progressed():
            for name, now in self._call("report").items():
                progress = min(now[key] - before[name][key] for key in ("confirmed", "received"))
                assert progress >= messages, f"{name} is stalled: {now}"
            return True

        wait_for("the clients to make progress", progressed, timeout=90)

    def errors(self, client):
        """Returns the errors that a client has seen in the current step."""
        return self._call("report")[client]["errors"]

    def _check(self, name, outage=False):
        self.wait_for_progress()
        reports = self._call("reset")
        if not outage:
            self._assert_no_outage(name, reports)
        return {client: report["pause"] for client, report in reports.items()}

    def _assert_no_outage(self, name, reports):
        for client, report in reports.items():
            assert report["pause"] < OUTAGE_SECONDS, f"{name}: {client} had an outage: {report}"
            # AMQP connections close when their pod stops, and the application must reconnect.
            assert client.startswith("pika") or not report["errors"], f"{name}: a call of {client} failed: {report}"

    def _other_namespaces(self):
        return {client.split("/")[1] for client in self.clients} - {"default"}

    def _call(self, action):
        return json.loads(self.namespace.http(self.pod, 8080, f"/{action}"))
