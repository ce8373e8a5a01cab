"""Render and validate the Helm chart offline. Used by `make -C deploy`.

  check.py manifests      regenerate deploy/kubernetes/dwell.yaml
  check.py check          run all checks, including that the manifests are up to date

Set HELM to use a specific helm binary.
"""

import copy
import json
import os
import pathlib
import re
import subprocess
import sys
import tempfile
import tomllib

import jsonschema
import kubernetes_validate
import yaml

HERE = pathlib.Path(__file__).resolve().parent
DEPLOY = HERE.parent
CHART = DEPLOY / "helm" / "dwell"
VALUES = sorted((CHART / "ci").glob("*-values.yaml"))
MANIFESTS = DEPLOY / "kubernetes" / "dwell.yaml"
HELM = os.environ.get("HELM", "helm")
NAMESPACE = "messages"
# Kubernetes versions to validate against: the oldest supported version, an intermediate version, and the newest version
# for which schemas are available.
VERSIONS = ["1.27", "1.33", "1.37"]
# Hand-written schemas for third-party custom resources. They cover only the fields that the chart uses.
RESOURCES = json.loads((HERE / "resources.json").read_text())

# Template functions and objects whose result depends on the cluster, the operation, the time or chance.
NONDETERMINISTIC = re.compile(
    r"\b(lookup|rand[A-Z]\w*|gen[A-Z]\w*|uuidv4|shuffle|now|bcrypt|htpasswd|encryptAES|getHostByName)\b"
    r"|\.Release\.(IsInstall|IsUpgrade|Revision)|\.Capabilities"
)
# The volume types that the restricted Pod Security Standard allows.
RESTRICTED_VOLUMES = {
    "configMap", "csi", "downwardAPI", "emptyDir", "ephemeral", "persistentVolumeClaim", "projected", "secret",
}
# The components that connect to the servers as users.
CLIENTS = ("apply", "backup", "outbox", "test")

MANIFESTS_HEAD = """\
# A three-node cluster without Helm, generated from the chart by `make -C deploy manifests`.
# Set your image, create the two referenced Secrets (see docs/operations/kubernetes.md), then run:
#   kubectl apply --filename dwell.yaml
# To scale, change `replicas`. Never change `--bootstrap-nodes`.
---
apiVersion: v1
kind: Namespace
metadata:
  name: dwell
  labels:
    pod-security.kubernetes.io/enforce: restricted
"""

API_WITH_INGRESS = {"exposed": True, "ingress": {"enabled": True, "host": "dwell.example.com"}}
OUTBOX = {"enabled": True, "databaseSecret": {"name": "x"}}
# Invalid Helm values, each paired with text that the resulting error message must contain.
REFUSED = [
    ({"replicaCount": 0}, "replicaCount"),
    ({"replicas": 3}, "replicas"),
    ({"bootstrapNodes": 1}, "bootstrapNodes"),
    ({"config": {"node_id": 7}}, "config.node_id"),
    ({"config": {"amqp_address": "0.0.0.0:5672"}}, "config.amqp_address"),
    ({"config": {"api_address": "0.0.0.0:7604"}}, "config.api_address"),
    ({"config": {"api_allowed_hosts": ["dwell.example.com"]}}, "config.api_allowed_hosts"),
    ({"api": {"exposed": True}, "config": {"api_enabled": False}}, "config.api_enabled"),
    ({"api": {"exposed": True}, "insecure": True, "authentication": {"enabled": False}}, "api.exposed requires"),
    ({"api": {"exposed": True}, "insecure": True, "tls": {"enabled": False}}, "api.exposed requires"),
    ({"api": {"allowedHosts": ["https://dwell.example.com"]}}, "allowedHosts"),
    ({"api": {"trustedProxies": ["ingress.example.com"]}}, "trustedProxies"),
    ({"api": {"exposed": True, "ingress": {"enabled": True}}}, "api.ingress.host"),
    ({"api": {**API_WITH_INGRESS, "exposed": False}}, "requires api.exposed"),
    ({"api": API_WITH_INGRESS, "tls": {"existingSecret": "x"}}, "client_tls_certificate_required"),
    ({"lifecycle": {"terminationGracePeriodSeconds": 20}}, "terminationGracePeriodSeconds"),
    ({"config": {"shutdown_timeout_ms": 120000}, "lifecycle": {"terminationGracePeriodSeconds": 60}}, "at least 145"),
    ({"tls": {"enabled": False}}, "insecure: true"),
    ({"authentication": {"enabled": False}}, "insecure: true"),
    ({"insecure": True, "tls": {"enabled": False}}, "tls.enabled"),
    ({"tls": {"enabled": True, "certManager": {"enabled": True}}}, "issuerRef"),
    (
        {
            "insecure": True,
            "authentication": {"enabled": False, "jwks": {"configMap": "x", "issuer": "https://x", "audience": "dwell"}},
        },
        "requires authentication.enabled",
    ),
    ({"authentication": {"oidc": {"issuer": "https://x"}}}, "must be set together"),
    ({"authentication": {"oidc": {"issuer": "https://x", "clientId": "x", "groups": [{"group": "x"}]}}}, "redirectUrl"),
    ({"authentication": {"jwks": {"issuer": "https://x"}}}, "require configMap"),
    (
        {
            "tls": {"enabled": True, "existingSecret": "x"},
            "authentication": {"enabled": True, "passwordSecret": {"name": "x"}, "jwks": {"configMap": "x"}},
        },
        "issuer and audience are required",
    ),
    ({"config": {"authentication": True}}, "config.authentication"),
    ({"config": {"peer_tls_ca_file": "/ca.crt"}}, "config.peer_tls_ca_file"),
    ({"config": {"snapshot_log_entrys": 50}}, "snapshot_log_entrys"),
    ({"config": {"snapshot_log_entries": "many"}}, "snapshot_log_entries"),
    ({"config": {"snapshot_log_entries": 5}}, "snapshot_log_entries"),
    ({"tls": {"existingSecret": "x", "extraNames": ["dwell.example.com"]}}, "tls.extraNames"),
    ({"tls": {"clientUsers": ["Not a name"]}}, "clientUsers"),
    ({"config": {"push_allow": ["public"]}}, "push_allow"),
    ({"outbox": {"enabled": True}}, "outbox.databaseSecret.name"),
    ({"outbox": OUTBOX, "tls": {"existingSecret": "x", "clientCertificates": False}}, "outbox.passwordSecret"),
    ({"outbox": {**OUTBOX, "passwordSecret": "x"}, "tls": {"existingSecret": "x"}}, "require client certificates"),
    ({"backup": {"url": "s3://a"}}, "repository.allowUnencrypted"),
    ({"archive": {"url": "az://a"}}, "repository.allowUnencrypted"),
    ({"backup": {"url": "s3://a"}, "repository": {"keySecret": "x"}, "tls": {"existingSecret": "x"}}, "backup.tlsSecret"),
    ({"backup": {"url": "-"}}, "url"),
    ({"backup": {"keep": 0}}, "keep"),
    ({"backup": {"url": "bucket/path"}}, "url"),
    ({"archive": {"url": "s3://user:password@bucket/path"}}, "url"),
    ({"backup": {"url": "az://container/path?sig=secret"}}, "url"),
    ({"backup": {"url": "s3://store:9000/bucket"}}, "url"),
    ({"archive": {"url": "/var/lib/dwell/archive"}}, "extraVolumeMounts"),
    ({"restore": {"omit": ["x"]}}, "restore.url"),
    ({"restore": {"backup": "x"}}, "restore.url"),
    ({"restore": {"url": "s3://a", "backup": "x", "time": "2031-05-04T09:30:00Z"}}, "only one"),
    ({"restore": {"url": "s3://a/b"}, "archive": {"url": "s3://a/b/"}}, "new archive"),
    ({"probes": {"liveness": {"periodSeconds": 0}}}, "periodSeconds"),
    ({"persistence": {"size": "plenty"}}, "persistence"),
    ({"antiAffinity": "always"}, "antiAffinity"),
]


def helm(*arguments):
    return subprocess.run([HELM, *map(str, arguments)], capture_output=True, text=True)


def template(*arguments, namespace=NAMESPACE):
    done = helm("template", "dwell", CHART, "--namespace", namespace, *arguments)
    if done.returncode != 0:
        sys.exit(f"helm template {' '.join(map(str, arguments))}:\n{done.stderr}")
    return done.stdout


def documents(text):
    return [document for document in yaml.safe_load_all(text) if document]


def rendered():
    """Return the rendered documents for each values file, keyed by the file's base name."""
    return {path.name.removesuffix("-values.yaml"): documents(template("--values", path)) for path in VALUES}


def manifests():
    kept = []
    # Reference existing Secrets, because the manifests omit the prepare Job.
    secrets = ["--set=tls.existingSecret=dwell-tls", "--set=tls.clientCertificates=false",
               "--set=authentication.passwordSecret.name=dwell-admin"]
    for line in template("--no-hooks", *secrets, namespace="dwell").splitlines():
        if not re.match(r"# Source:|\s+(helm\.sh/chart|app\.kubernetes\.io/managed-by):", line):
            kept.append(line.rstrip())
    # Remove blank lines between YAML documents, because they vary between Helm versions.
    return MANIFESTS_HEAD + re.sub(r"\n+---\n", "\n---\n", "\n".join(kept)) + "\n"


class Findings(list):
    def expect(self, holds, what):
        if not holds:
            self.append(what)


def place(document):
    return f"{document['kind']} {document['metadata']['name']}"


def validate(document, findings, case):
    kind = document["kind"]
    if kind in RESOURCES:
        errors = jsonschema.Draft202012Validator(RESOURCES[kind]).iter_errors(document)
        findings.extend(f"{case}: {place(document)}: {error.json_path}: {error.message}" for error in errors)
        return
    for version in VERSIONS:
        try:
            kubernetes_validate.validate(document, version, strict=True)
        except kubernetes_validate.ValidationError as error:
            where = "/".join(map(str, error.path))
            findings.append(f"{case}: {place(document)}: Kubernetes {version}: {where}: {error.message}")
        except kubernetes_validate.SchemaNotFoundError as error:
            findings.append(f"{case}: {place(document)}: Kubernetes {version} has no {error.kind} {error.api_version}")


def pods(document):
    match document["kind"]:
        case "Pod":
            yield document
        case "StatefulSet" | "Deployment" | "Job":
            yield document["spec"]["template"]
        case "CronJob":
            yield document["spec"]["jobTemplate"]["spec"]["template"]


def component(document):
    return document["metadata"]["labels"].get("app.kubernetes.io/component")


def settings(workload):
    return tomllib.loads(workload["spec"]["template"]["metadata"]["annotations"]["dwell.toml"])


def stateful_set(documents_of_case):
    [server] = [document for document in documents_of_case if document["kind"] == "StatefulSet"]
    return server


def check_pod(pod, findings, where):
    """Check a pod against the restricted Pod Security Standard and the chart's own requirements."""
    spec = pod["spec"]
    security = spec.get("securityContext", {})
    findings.expect(security.get("runAsNonRoot") is True and security.get("runAsUser", 0) > 0, f"{where} runs as root")
    findings.expect(security.get("seccompProfile") == {"type": "RuntimeDefault"}, f"{where} has no seccomp profile")
    findings.expect(spec.get("enableServiceLinks") is False, f"{where} must disable service links")
    uses_api = component(pod) in ("server", "prepare")
    findings.expect(spec.get("automountServiceAccountToken") is uses_api, f"{where}: token mount must be {uses_api}")
    findings.expect(not spec.keys() & {"hostNetwork", "hostPID", "hostIPC"}, f"{where} shares a host namespace")
    for volume in spec.get("volumes", []):
        findings.expect(volume.keys() & RESTRICTED_VOLUMES, f"{where}: volume {volume['name']} has a forbidden type")
        if volume.get("secret", {}).get("secretName") == "dwell-ca":
            keys = [item["key"] for item in volume["secret"].get("items", [])]
            findings.expect(keys == ["tls.crt"], f"{where} mounts the CA's key")
    for container in spec.get("initContainers", []) + spec["containers"]:
        findings.expect(not any("hostPort" in port for port in container.get("ports", [])), f"{where} has a host port")
        security = container.get("securityContext", {})
        findings.expect(security.get("readOnlyRootFilesystem") is True, f"{where} has a writable root file system")
        findings.expect(security.get("allowPrivilegeEscalation") is False, f"{where} allows privilege escalation")
        findings.expect(security.get("capabilities") == {"drop": ["ALL"]}, f"{where} does not drop all capabilities")
        resources = container.get("resources", {})
        findings.expect("memory" in resources.get("limits", {}), f"{where} has no memory limit")
        findings.expect("cpu" not in resources.get("limits", {}), f"{where} has a CPU limit; see README.md")
        mounts = {mount["name"] for mount in container.get("volumeMounts", [])}
        volumes = {volume["name"] for volume in spec.get("volumes", [])}
        volumes |= {claim["metadata"]["name"] for claim in pod.get("claims", [])}
        findings.expect(mounts <= volumes, f"{where} mounts undefined volumes: {mounts - volumes}")
        names = [variable["name"] for variable in container.get("env", [])]
        # Server-side apply rejects duplicate variables.
        findings.expect(len(names) == len(set(names)), f"{where} has duplicate environment variables: {names}")
        has_password = {"DWELL_PASSWORD", "DWELL_PASSWORD_FILE"} & set(names)
        findings.expect(component(pod) in CLIENTS or not has_password, f"{where} depends on a password")


def seconds(duration):
    return int(duration.removesuffix("s"))


def check_server(documents_of_case, findings, case):
    server = stateful_set(documents_of_case)
    spec = server["spec"]["template"]["spec"]
    [container] = spec["containers"]
    for probe in ("startupProbe", "readinessProbe", "livenessProbe"):
        findings.expect(probe in container, f"{case}: {probe} is missing")
    path = {name: container[name]["httpGet"]["path"] for name in ("startupProbe", "readinessProbe", "livenessProbe")}
    wanted = {"startupProbe": "/healthz", "readinessProbe": "/readyz", "livenessProbe": "/healthz"}
    findings.expect(path == wanted, f"{case}: unexpected probe paths: {path}")
    command = container["lifecycle"]["preStop"]["exec"]["command"]
    withdrawal = seconds(command[-1].split("=")[1])
    grace = spec["terminationGracePeriodSeconds"]
    findings.expect(grace >= withdrawal + 30, f"{case}: grace period is {grace} s, need {withdrawal + 30} s")
    findings.expect(server["spec"]["podManagementPolicy"] == "Parallel", f"{case}: bootstrap nodes would wait for each other")
    findings.expect("rollingUpdate" not in server["spec"]["updateStrategy"], f"{case}: old pods lose their revision")
    for probe in ("startupProbe", "livenessProbe"):
        findings.expect("terminationGracePeriodSeconds" in container[probe], f"{case}: {probe} has no grace period")
    is_persistent = "volumeClaimTemplates" in server["spec"]
    has_record = f"ConfigMap {server['metadata']['name']}-cluster" in map(place, documents_of_case)
    findings.expect(has_record == is_persistent != ("--ephemeral" in container["args"]),
                    f"{case}: pods must record their bootstrap if and only if they have volumes")
    labels = server["spec"]["template"]["metadata"]["labels"].items()
    names = {document["metadata"]["name"] for document in documents_of_case if document["kind"] == "Service"}
    findings.expect(server["spec"]["serviceName"] in names, f"{case}: missing Service {server['spec']['serviceName']}")
    job_labels = [pod["metadata"]["labels"] for document in documents_of_case for pod in pods(document)
                  if document is not server]
    for document in documents_of_case:
        if component(document) == "outbox":
            continue
        selector = None
        if document["kind"] == "Service":
            selector = document["spec"]["selector"]
            ports = {port["name"] for port in container["ports"]}
            asked = {port["targetPort"] for port in document["spec"]["ports"]}
            findings.expect(asked <= ports, f"{case}: {place(document)} targets undefined ports: {asked - ports}")
        elif document["kind"] == "PodDisruptionBudget":
            selector = document["spec"]["selector"]["matchLabels"]
        elif document["kind"] == "NetworkPolicy":
            selector = document["spec"]["podSelector"]["matchLabels"]
        elif document["kind"] == "ServiceMonitor":
            selected = document["spec"]["selector"]["matchLabels"].items()
            found = [other for other in documents_of_case
                     if other["kind"] == "Service" and selected <= other["metadata"]["labels"].items()]
            findings.expect(len(found) == 1, f"{case}: the ServiceMonitor selects {len(found)} Services, expected 1")
        if selector is not None:
            findings.expect(selector.items() <= labels, f"{case}: {place(document)} does not select the pods")
            findings.expect(not any(selector.items() <= other.items() for other in job_labels),
                            f"{case}: {place(document)} selects the pods of a job")


def check_prepare(documents_of_case, findings, case):
    """Check that the prepare Job validates the servers' settings, and can run before anything else exists."""
    hooks = {document["kind"]: document for document in documents_of_case if component(document) == "prepare"}
    findings.expect(hooks.keys() == {"ServiceAccount", "Role", "RoleBinding", "Job"}, f"{case}: hooks: {list(hooks)}")
    events = {hook["metadata"]["annotations"]["helm.sh/hook"] for hook in hooks.values()}
    findings.expect(events == {"pre-install,pre-upgrade,pre-rollback"}, f"{case}: unexpected hook events: {events}")
    spec = hooks["Job"]["spec"]["template"]["spec"]
    findings.expect(spec["serviceAccountName"] == hooks["ServiceAccount"]["metadata"]["name"],
                    f"{case}: the prepare Job does not use its own ServiceAccount")
    findings.expect(all("downwardAPI" in volume or volume["name"] == "repository-key" for volume in spec["volumes"]),
                    f"{case}: the prepare Job mounts an object that may not exist yet")
    findings.expect(settings(hooks["Job"]) == settings(stateful_set(documents_of_case)),
                    f"{case}: the prepare Job and the servers have different settings")
    for rule in hooks["Role"]["rules"]:
        if "secrets" in rule["resources"] and rule["verbs"] != ["create"]:
            findings.expect(rule.get("resourceNames"), f"{case}: the prepare Job can access every Secret")
    # A rollback would overwrite a Secret or shrink a claim, and a change to a ConfigMap would reach old pods.
    # The file of `dwell apply` is exempt, because only its Job reads it, and its version orders the changes.
    shared = [place(document) for document in documents_of_case
              if document["kind"] in ("Secret", "PersistentVolumeClaim")
              or "data" in document and not document["metadata"]["name"].endswith("-apply")]
    findings.expect(not shared, f"{case}: the release must not own {shared}")


def check_deterministic(findings):
    """Check that the output depends only on the values, so that Helm, Argo CD and Flux apply the same objects."""
    for path in CHART.rglob("*"):
        findings.expect(not path.is_symlink(), f"{path.name} is a symbolic link, which makes Helm print a warning")
    for path in (CHART / "templates").rglob("*.*"):
        for action in re.findall(r"\{\{.*?\}\}", path.read_text(), re.DOTALL):
            code = re.sub(r'"[^"]*"|/\*.*?\*/', "", action, flags=re.DOTALL)
            findings.expect(not NONDETERMINISTIC.search(code), f"{path.name}: {action} is not deterministic")
    for path in VALUES:
        first = template("--values", path)
        findings.expect(template("--values", path) == first, f"{path.name}: two renderings differ")
        findings.expect(template("--values", path, "--is-upgrade") == first, f"{path.name}: install and upgrade differ")


def check_reapply(findings):
    """Check that no immutable spec changes under the same name, and that scaling does not restart the servers."""
    backups = "--set=backup.url=s3://a,repository.keySecret=key"
    before = {place(document): document for document in documents(template(backups))}
    for change in ("replicaCount=5", "image.tag=next", "config.connections_max=50", "nodeSelector.pool=messaging"):
        for document in documents(template(f"{backups},{change}")):
            if document["kind"] in ("Job", "Pod") or change.startswith("replicaCount"):
                old = before.get(place(document), document)
                findings.expect(list(pods(old)) == list(pods(document)), f"{change} changes {place(document)}")


def check_settings(findings):
    """Check that settings keep their types in dwell.toml, and that null unsets one."""
    config = {"snapshot_log_bytes": 2**32, "balance_leaders": False, "scrub_interval_ms": "1h", "otlp_endpoint": None}
    found = settings(stateful_set(documents(template("--set-json", f"config={json.dumps(config)}"))))
    for key, value in config.items():
        findings.expect(repr(found.get(key)) == repr(value), f"config.{key} is rendered as {found.get(key)!r}")


def check_optional_rules(findings):
    """Check that `causes` adds the optional rules to the default ones."""
    found = documents(template("--set", "metrics.prometheusRule.enabled=true,metrics.prometheusRule.causes=true"))
    (rule,) = [document for document in found if document["kind"] == "PrometheusRule"]
    files = [DEPLOY / "prometheus" / name for name in ("dwell.rules.yaml", "dwell-causes.rules.yaml")]
    groups = [group for file in files for group in yaml.safe_load(file.read_text())["groups"]]
    findings.expect(rule["spec"] == {"groups": groups}, "`causes` does not add the optional rules")


def check_rules(documents_of_case, findings, case):
    """Check that the PrometheusRule matches deploy/prometheus and passes promtool."""
    for document in documents_of_case:
        if document["kind"] != "PrometheusRule":
            continue
        original = yaml.safe_load((DEPLOY / "prometheus" / "dwell.rules.yaml").read_text())
        findings.expect(document["spec"] == original, f"{case}: the rules differ from deploy/prometheus")
        with tempfile.NamedTemporaryFile("w", suffix=".yaml") as file:
            yaml.safe_dump(document["spec"], file)
            file.flush()
            done = subprocess.run(["promtool", "check", "rules", file.name], capture_output=True, text=True)
            findings.expect(done.returncode == 0, f"{case}: promtool: {done.stdout}{done.stderr}")


def leaves(value, path=""):
    """Yield the dotted path and value of each leaf. An empty map counts as a leaf."""
    if isinstance(value, dict) and value:
        for key, inner in value.items():
            yield from leaves(inner, f"{path}.{key}" if path else key)
    else:
        yield path, value


def check_readme(findings):
    """Check that the README lists exactly the values and defaults in values.yaml."""
    values = dict(leaves(yaml.safe_load((CHART / "values.yaml").read_text())))
    rows = re.findall(r"^\| `([A-Za-z.]+)` \| (.+?) \| ", (CHART / "README.md").read_text(), re.MULTILINE)
    listed = {path: default.strip("`") for path, default in rows}
    for path in values.keys() | listed.keys():
        if path not in listed or path not in values:
            findings.append(f"{path} must be in both README.md and values.yaml")
            continue
        default = values[path]
        spelled = {str(default), json.dumps(default), "empty" if default in ("", {}, []) else ""}
        if isinstance(default, list) and default:
            spelled.add("see values.yaml")
        findings.expect(listed[path] in spelled, f"README.md: {path} is {default!r} in values.yaml, not {listed[path]}")


def check_refusals(findings):
    for values, mention in REFUSED:
        with tempfile.NamedTemporaryFile("w", suffix=".yaml") as file:
            yaml.safe_dump(values, file)
            file.flush()
            done = helm("template", "dwell", CHART, "--values", file.name)
        findings.expect(done.returncode != 0, f"helm accepted invalid values: {values}")
        findings.expect(done.returncode == 0 or mention in done.stderr, f"{values}: wrong error: {done.stderr.strip()}")


def check_itself(findings, server):
    """Verify that the checks detect deliberately broken manifests."""
    for path, value in [
        (("spec", "replicas"), "three"),
        (("spec", "template", "spec", "containers", 0, "livenessProbe", "periodSecond"), 3),
        (("spec", "template", "spec", "containers", 0, "ports", 0, "containerPort"), "client"),
    ]:
        wrong = copy.deepcopy(server)
        inner = wrong
        for key in path[:-1]:
            inner = inner[key]
        inner[path[-1]] = value
        found = Findings()
        validate(wrong, found, "self-test")
        findings.expect(len(found) == len(VERSIONS), f"invalid {'.'.join(map(str, path))} was not detected: {found}")
    insecure = copy.deepcopy(server["spec"]["template"])
    insecure["spec"]["containers"][0]["securityContext"] = {}
    found = Findings()
    check_pod(insecure, found, "self-test")
    findings.expect(len(found) >= 3, "an insecure pod was not detected")


def check_closed(findings):
    """Check that the network policy admits only the release's own pods when `networkPolicy.clients` is empty."""
    closed = documents(template("--set-json", "networkPolicy.clients=[]", "--set=api.exposed=true"))
    rules = [rule for one in closed if one["kind"] == "NetworkPolicy" for rule in one["spec"]["ingress"]]
    selectors = [peer.get("podSelector") for rule in rules for peer in rule.get("from") or [{}]]
    findings.expect(len(selectors) == 1 and bool(selectors[0]), f"a network policy with no clients admits {selectors}")


def check_api_hidden(findings):
    """Check that exposing the metrics and the client port leaves the HTTP API on loopback."""
    values = "metrics.serviceMonitor.enabled=true,service.type=LoadBalancer"
    text = template("--set", values, "--set-json", 'networkPolicy.monitoring=[{"podSelector": {}}]')
    found = re.findall(r"\b7604\b|DWELL_API_ADDRESS|DWELL_API_ALLOWED_HOSTS|dwell-api|port: api", text)
    findings.expect(not found, f"the HTTP API is exposed without api.exposed: {found}")


def check_api_exposed(cases, findings):
    """Check that the Service and the Ingress lead to the HTTP API, and that the nodes accept their names."""
    objects = {place(document): document for document in cases["console"]}
    containers = {component(pod): pod["spec"]["containers"][0] for each in cases["console"] for pod in pods(each)}
    environment = {variable["name"]: variable.get("value") for variable in containers["server"]["env"]}
    findings.expect(environment["DWELL_API_ADDRESS"] == "0.0.0.0:7604", "the API does not listen on the pod's address")
    findings.expect("Service dwell-api" in objects, "the API has no Service")
    findings.expect(json.loads(environment["DWELL_TRUSTED_PROXIES"]) == ["10.244.0.0/16"], "the proxy is not trusted")
    annotations = objects["Ingress dwell-api"]["metadata"]["annotations"]
    findings.expect({"HTTPS", "public"} <= set(annotations.values()), f"Ingress annotations: {annotations}")

    host = f"dwell-api.{NAMESPACE}.svc.cluster.local"
    allowed = set(json.loads(environment["DWELL_API_ALLOWED_HOSTS"]))
    findings.expect({host, "dwell.example.com", "dwell.internal.example.com"} <= allowed, f"allowed hosts: {allowed}")
    findings.expect(f"--tls-name={host}" in containers["prepare"]["args"], f"the generated certificate lacks {host}")
    [certificate] = [document for document in cases["cert-manager"] if document["kind"] == "Certificate"]
    findings.expect(host in certificate["spec"]["dnsNames"], f"the cert-manager certificate lacks {host}")

    for case, namespace, port in [("console", "ingress-nginx", "api"), ("cert-manager", "monitoring", "http")]:
        [policy] = [document for document in cases[case] if document["kind"] == "NetworkPolicy"]
        peer = {"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": namespace}}}
        ports = [each["port"] for rule in policy["spec"]["ingress"] if peer in rule["from"] for each in rule["ports"]]
        findings.expect(ports == [port], f"{case}: {namespace} can reach {ports}, expected only {port}")


def check_repository(documents_of_case, findings):
    """Check that every container that uses a repository has the credentials and the key, and can reach the store."""
    for pod in (pod for document in documents_of_case for pod in pods(document) if component(pod) != "test"):
        for container in pod["spec"].get("initContainers", []) + pod["spec"]["containers"]:
            name, mounts = container["name"], [mount["name"] for mount in container["volumeMounts"]]
            findings.expect(container.get("envFrom"), f"container {name} lacks the object store's credentials")
            findings.expect("repository-key" in mounts and any("key-file=" in word for word in container["args"]),
                            f"container {name} lacks the repository key")
    findings.expect("archive_key_file" in settings(stateful_set(documents_of_case)), "the archive is not encrypted")
    [policy] = [document for document in documents_of_case if document["kind"] == "NetworkPolicy"]
    findings.expect({"ports": [{"port": 443, "protocol": "TCP"}]} in policy["spec"]["egress"],
                    "the network policy blocks the object store")


def check_unencrypted(documents_of_case, findings):
    """Check that the choice of an unencrypted bucket reaches the servers and the backup Job."""
    [job] = [pod for document in documents_of_case for pod in pods(document) if component(pod) == "backup"]
    findings.expect("--allow-unencrypted" in job["spec"]["initContainers"][0]["args"], "the backup Job needs a key")
    findings.expect(settings(stateful_set(documents_of_case)).get("archive_allow_unencrypted"), "the archive needs a key")


def private_secrets(pod):
    """Return the Secrets of which a pod's `tls` volume has more than the CA certificate."""
    secrets = [volume["secret"] for volume in pod["spec"].get("volumes", []) if volume["name"] == "tls"]
    return [each["secretName"] for each in secrets if each.get("items") != [{"key": "ca.crt", "path": "ca.crt"}]]


def check_job_users(cases, findings):
    """Check that only the servers have the nodes' key, and that each Job has a user with only the rights it needs."""
    for case, documents_of_case in cases.items():
        node_key = set(private_secrets(stateful_set(documents_of_case)["spec"]["template"]))
        holders = {component(pod) for each in documents_of_case for pod in pods(each) if node_key & set(private_secrets(pod))}
        findings.expect(holders <= {"server"}, f"{case}: {holders} have the nodes' key")

    queues = dict.fromkeys(["configure", "write", "read"], "dwell-test-.*")
    users = settings(stateful_set(cases["production"]))["certificate_users"]
    findings.expect(users == [{"name": "dwell-test", **queues}, {"name": "dwell-backup", "backup": True}], f"users: {users}")
    by_component = {component(pod): pod for document in cases["production"] for pod in pods(document)}
    for job in ("backup", "test"):
        secret = f"dwell-client-dwell-{job}"
        findings.expect(private_secrets(by_component[job]) == [secret], f"the {job} pod lacks its certificate")
        issuers = {each["kind"] for each in cases["production"] if component(each) == "prepare" and secret in json.dumps(each)}
        findings.expect(issuers == {"Job", "Role"}, f"the prepare Job cannot issue {secret}")
    findings.expect("test" not in map(component, cases["cert-manager"]), "a test pod without credentials would fail")

    for case, is_administrator in [("default", True), ("production", False)]:
        found = settings(stateful_set(cases[case]))
        findings.expect(found["node_authentication"] is is_administrator, f"{case}: wrong node_authentication")
        findings.expect(found["node_membership"], f"{case}: the pods cannot join or leave")


def check_push(cases, findings):
    """Check that the servers can reach push destinations only if some are allowed."""
    for case, allowed in [("integrations", ["*.example.com"]), ("default", None)]:
        findings.expect(settings(stateful_set(cases[case])).get("push_allow") == allowed, f"{case}: wrong push_allow")
        [policy] = [document for document in cases[case] if place(document) == "NetworkPolicy dwell"]
        is_open = {"ports": [{"port": 443, "protocol": "TCP"}]} in policy["spec"]["egress"]
        findings.expect(is_open == bool(allowed), f"{case}: the network policy does not follow push.allow")
        reaches_proxy = {"ports": [{"port": 3128, "protocol": "TCP"}]} in policy["spec"]["egress"]
        has_proxy = "push_proxy" in settings(stateful_set(cases[case]))
        findings.expect(reaches_proxy == has_proxy == bool(allowed), f"{case}: push.proxy is not applied")


def check_outbox(cases, findings):
    """Check that the relay has only its own credentials, reaches only what it needs, and is not counted as a node."""
    for case, own in [("authentication", []), ("integrations", ["dwell-client-outbox"])]:
        objects = {place(document): document["spec"] for document in cases[case] if "spec" in document}
        pod, policy = objects["Deployment dwell-outbox"]["template"], objects["NetworkPolicy dwell-outbox"]
        private = private_secrets(pod)
        findings.expect(private == own, f"{case}: the relay mounts the keys of {private}")
        findings.expect("serviceAccountName" not in pod["spec"], f"{case}: the relay has a service account")
        findings.expect(policy["podSelector"]["matchLabels"].items() <= pod["metadata"]["labels"].items(),
                        f"{case}: no network policy selects the relay")
        ports = {port["port"] for rule in policy["egress"] for port in rule["ports"]}
        findings.expect(ports == {53, 5432, 7600}, f"{case}: the relay can reach the ports {ports}")
    issuers = {each["kind"] for each in cases["integrations"]
               if component(each) == "prepare" and "dwell-client-outbox" in json.dumps(each)}
    findings.expect(issuers == {"Job", "Role"}, "the prepare Job cannot issue the relay's certificate")
    [monitor] = [each for each in cases["integrations"] if place(each) == "ServiceMonitor dwell-outbox"]
    job = {"targetLabel": "job", "replacement": "dwell-outbox"}
    findings.expect(job in monitor["spec"]["endpoints"][0]["relabelings"], "the relay has the wrong job name")


def check_compose(findings):
    services = yaml.safe_load((DEPLOY / "compose.yaml").read_text())["services"]
    findings.expect(len(services) == 3, f"compose.yaml has {len(services)} nodes, expected 3")
    builders = [name for name, service in services.items() if "build" in service]
    findings.expect(len(builders) == 1, f"compose.yaml: exactly one service must build the image, found {builders}")
    members = [[word for word in service["command"] if word.startswith("--member=")] for service in services.values()]
    findings.expect(all(others == members[0] for others in members), "compose.yaml: the member lists differ")
    for number, (name, service) in enumerate(services.items(), start=1):
        findings.expect(f"--node-id={number}" in service["command"], f"compose.yaml: {name} has the wrong node ID")
        wanted = f"--member={number}={name}:7601,{name}:7600"
        findings.expect(wanted in members[0], f"compose.yaml: {wanted} is missing")
        findings.expect(service.get("read_only") is True and service.get("cap_drop") == ["ALL"],
                        f"compose.yaml: {name} must be read-only and drop all capabilities")
        findings.expect(all(port.startswith("127.0.0.1:") for port in service["ports"]),
                        f"compose.yaml: {name} must publish its ports on loopback only")
        findings.expect(any(port.endswith(":7604") for port in service["ports"]),
                        f"compose.yaml: {name} must publish the console")


def check_container(findings, server):
    """Check that the image and the chart use the same binary path and user ID."""
    text = (DEPLOY / "container" / "Containerfile").read_text()
    defaults = dict(re.findall(r"^ARG (\w+)=(\S+)", text, re.MULTILINE))
    bases = [defaults.get(name, "") for name in re.findall(r"^FROM \$\{(\w+)\}", text, re.MULTILINE)]
    findings.expect(len(bases) == 2 and all(re.search(r":[^:]*\d|:nonroot$", base) for base in bases),
                    f"Containerfile: expected two pinned base images set through ARG, found {bases}")
    spec = server["spec"]["template"]["spec"]
    [entry] = re.findall(r'^ENTRYPOINT \["(.+)"\]$', text, re.MULTILINE)
    findings.expect([entry] == spec["containers"][0]["command"], f"Containerfile: unexpected entrypoint {entry}")
    [user] = re.findall(r"^USER (\d+):", text, re.MULTILINE)
    findings.expect(int(user) == spec["securityContext"]["runAsUser"], f"Containerfile: unexpected user {user}")


def check():
    findings = Findings()
    cases = rendered()
    findings.expect(len(cases) >= 4, f"expected at least 4 values files, found {len(cases)}")
    for case, documents_of_case in cases.items():
        check_prepare(documents_of_case, findings, case)
    cases["manifests"] = documents(MANIFESTS.read_text())
    for path in VALUES:
        done = helm("lint", "--strict", CHART, "--values", path)
        findings.expect(done.returncode == 0, f"helm lint {path.name}:\n{done.stdout}{done.stderr}")
    for case, documents_of_case in cases.items():
        for document in documents_of_case:
            validate(document, findings, case)
            for pod in pods(document):
                claims = document["spec"].get("volumeClaimTemplates", [])
                check_pod({**pod, "claims": claims}, findings, f"{case}: {place(document)}")
        check_server(documents_of_case, findings, case)
        check_rules(documents_of_case, findings, case)
        kinds = sorted(document["kind"] for document in documents_of_case)
        print(f"{case}: {len(kinds)} objects: {', '.join(kinds)}")
    server = stateful_set(cases["default"])
    check_itself(findings, server)
    check_container(findings, server)
    check_refusals(findings)
    check_optional_rules(findings)
    check_deterministic(findings)
    check_reapply(findings)
    check_settings(findings)
    check_closed(findings)
    check_api_hidden(findings)
    check_api_exposed(cases, findings)
    check_repository(cases["restore"], findings)
    check_unencrypted(cases["authentication"], findings)
    check_job_users(cases, findings)
    check_push(cases, findings)
    check_outbox(cases, findings)
    check_readme(findings)
    check_compose(findings)
    findings.expect(MANIFESTS.read_text() == manifests(), f"{MANIFESTS.name} is stale; run `make -C deploy manifests`")
    if findings:
        sys.exit("\n".join(findings))
    print(f"{len(cases)} cases are valid for Kubernetes {', '.join(VERSIONS)}; {len(REFUSED)} invalid cases rejected")


def main(arguments):
    match arguments:
        case ["manifests"]:
            MANIFESTS.write_text(manifests())
        case ["check"]:
            check()
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main(sys.argv[1:])
