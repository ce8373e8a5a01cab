"""A Prometheus server that is configured from the chart's ServiceMonitor and PrometheusRule."""

import json
import re
from urllib.parse import urlencode

import yaml

from .commands import TOOLS, wait_for
from .images import tool_image


def scrape_config(monitor):
    """Translates a ServiceMonitor as the Prometheus Operator does."""
    (endpoint,) = monitor["endpoints"]
    required = {f"service_label_{key}": value for key, value in monitor["selector"]["matchLabels"].items()}
    required["endpoint_port_name"] = endpoint["port"]
    labels = {
        "namespace": "namespace",
        "service": "service_name",
        "job": "service_name",
        "pod": "pod_name",
        "container": "pod_container_name",
        "endpoint": "endpoint_port_name",
    }

    def source(name):
        return {"source_labels": ["__meta_kubernetes_" + re.sub(r"\W", "_", name)]}

    def snake_case(rule):
        return {re.sub("([A-Z])", r"_\1", key).lower(): value for key, value in rule.items()}

    namespaces = {"names": monitor["namespaceSelector"]["matchNames"]}
    return {
        "job_name": "service-monitor",
        "honor_labels": endpoint["honorLabels"],
        "metrics_path": endpoint["path"],
        "kubernetes_sd_configs": [{"role": "endpoints", "namespaces": namespaces}],
        "relabel_configs": [
            *(source(name) | {"action": "keep", "regex": value} for name, value in required.items()),
            *(source(name) | {"target_label": label} for label, name in labels.items()),
            *map(snake_case, endpoint["relabelings"]),
        ],
    }


def shorten(rules):
    """Reduces every range, offset and `for` duration to seconds."""
    for group in rules["groups"]:
        for rule in group["rules"]:
            rule["expr"] = re.sub(r"(\[|offset )\d+[mhd]", r"\g<1>20s", rule["expr"])
            if "for" in rule:
                rule["for"] = "4s"
    return rules


class Prometheus:
    """A pod that monitors `release`, which must not be installed yet."""

    def __init__(self, release):
        self.namespace = namespace = release.namespace
        release.values["networkPolicy"] = {"monitoring": [{"podSelector": {}}]}
        enable = "--set=metrics.serviceMonitor.enabled=true,metrics.prometheusRule.enabled=true"
        specs = {each["kind"]: each.get("spec") for each in yaml.safe_load_all(release.template({}, enable)) if each}
        config = {
            "global": {"scrape_interval": "2s", "evaluation_interval": "2s"},
            "rule_files": ["rules.yaml"],
            "scrape_configs": [scrape_config(specs["ServiceMonitor"])],
        }
        files = {"prometheus.yaml": yaml.dump(config), "rules.yaml": yaml.dump(shorten(specs["PrometheusRule"]))}
        namespace.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "prometheus"}, "data": files})
        namespace.kubectl("create", "serviceaccount", "prometheus")
        account = f"--serviceaccount={namespace.name}:prometheus"
        namespace.kubectl("create", "rolebinding", "prometheus", "--clusterrole=view", account)
        binary = TOOLS / "prometheus/bin/prometheus"
        assert binary.exists(), "Prometheus is not installed; run `tools/setup prometheus`"
        namespace.start_pod(
            "prometheus",
            tool_image(namespace.cluster, binary),
            ["/tool", "--config.file=/config/prometheus.yaml", "--storage.tsdb.path=/data"],
            volumes={"config": {"configMap": {"name": "prometheus"}}, "data": {"emptyDir": {}}},
            spec={"serviceAccountName": "prometheus"},
        )
        wait_for("Prometheus", lambda: self.query("vector(1)"))

    def api(self, path, **parameters):
        return json.loads(self.namespace.http("prometheus", 9090, f"/api/v1/{path}?{urlencode(parameters)}"))["data"]

    def query(self, expression):
        """Returns the labels of each series that has a value. Grafana does not plot NaN."""
        return [each["metric"] for each in self.api("query", query=expression)["result"] if each["value"][1] != "NaN"]

    def wait_firing(self, *patterns):
        """Waits until an alert has fired for each regular expression. Returns the labels of the last one's alerts."""
        for pattern in patterns:
            query = f'ALERTS{{alertname=~"{pattern}", alertstate="firing"}}'
            alerts = wait_for(f"{pattern} to fire", lambda query=query: self.query(query))
        return alerts

    def wait_healthy(self, *names):
        """Waits until three nodes are scraped, and neither the named alerts nor any critical ones are active."""

        def healthy():
            # Other warnings, such as slow fsyncs, depend on the machine.
            alerts = self.query(f'ALERTS{{alertname=~"{"|".join(names)}"}} or ALERTS{{severity="critical"}}')
            assert not alerts, alerts
            return len(self.query("up == 1")) == 3

        wait_for("the alerts to clear", healthy)
        assert not [rule for group in self.api("rules")["groups"] for rule in group["rules"] if rule["health"] == "err"]
