"""The dashboard and the alerts, evaluated by Prometheus on the metrics of running pods."""

import json
import re
from functools import partial
from string import Template

import pytest

from support.commands import ROOT, wait_for
from support.prometheus import Prometheus

DASHBOARD = json.loads((ROOT / "deploy/grafana/dwell.json").read_text())


@pytest.fixture
def prometheus(release):
    return Prometheus(release)


def panel_queries(parent):
    for panel in parent.get("panels", []):
        yield from ((panel["title"], target["expr"]) for target in panel.get("targets", []))
        yield from panel_queries(panel)


def dashboard_variables(prometheus):
    """Evaluates the dashboard's variables, and selects all values of each."""
    variables = {"__rate_interval": "10m"}
    for variable in DASHBOARD["templating"]["list"]:
        if variable["type"] == "query":
            query, label = re.fullmatch(r"label_values\((.+), (\w+)\)", variable["query"]["query"]).groups()
            values = {each[label] for each in prometheus.query(Template(query).substitute(variables))}
            assert values, f"the variable {variable['name']} has no values"
            variables[variable["name"]] = "|".join(sorted(values))
    return variables


def test_every_dashboard_query_returns_data(release, traffic, prometheus, record_property):
    release.install()
    prometheus.wait_healthy()
    queries = list(panel_queries(DASHBOARD))
    record_property("queries", len(queries))

    with traffic:
        release.dwell("cluster", "snapshot")
        release.dwell("cluster", "digest")
        release.dwell("backup", "create", "--to=/var/lib/dwell/backup")

    # A failed scrape hides a node's series until the next one, so each query is retried.
    variables = wait_for("the dashboard's variables", partial(dashboard_variables, prometheus))
    for title, expression in queries:
        query = Template(expression).substitute(variables)
        wait_for(f"data in the panel '{title}' from {query}", partial(prometheus.query, query))


def test_availability_alerts_fire_and_clear(release, namespace, prometheus):
    prometheus.wait_firing("DwellUnavailable")
    release.install()
    prometheus.wait_healthy("DwellRedundancyLost")

    with release.pod_down("dwell-2"):
        wait_for(
            "the alert to name the node",
            lambda: "dwell-2" in [alert["instance"] for alert in prometheus.wait_firing("DwellRedundancyLost")],
        )
        with release.pod_down("dwell-1"):
            prometheus.wait_firing("DwellUnavailable")
    release.wait_ready()
    prometheus.wait_healthy("DwellRedundancyLost")

    # Pods that cannot be recreated disappear from service discovery, so `up` does not report them.
    namespace.kubectl("create", "quota", "no-pods", "--hard=pods=0")
    wait_for("the quota", lambda: namespace.get("quota", "no-pods")["status"])
    for remaining, alert in ((2, "DwellRedundancyLost"), (1, "DwellUnavailable")):
        namespace.kubectl("delete", "pod", f"dwell-{remaining}", "--grace-period=1")
        wait_for("the target to disappear", lambda remaining=remaining: len(prometheus.query("up")) == remaining)
        prometheus.wait_firing(alert)
    namespace.kubectl("delete", "quota", "no-pods")
    # Any change ends the controller's backoff.
    namespace.kubectl("annotate", "statefulset/dwell", "retry=now")
    release.wait_ready()
    prometheus.wait_healthy("DwellRedundancyLost")
    assert len(prometheus.query("count_over_time(up[1h])")) == 3, "replaced pods started new series"


def test_queue_alerts_fire_and_clear(release, prometheus):
    release.install()
    release.dwell("queue", "declare", "orders", "--stalled-after=1s")
    release.dwell("publish", "orders", "--body=order")
    (alert,) = prometheus.wait_firing("DwellWorkStalled")
    assert (alert["namespace"], alert["queue"]) == ("default", "orders")

    release.dwell("consume", "orders", "--count=1")
    prometheus.wait_healthy("DwellWorkStalled")

    release.dwell("publish", "orders", "--body=order", "--ttl=1ms")
    prometheus.wait_firing("DwellWorkFailing")
