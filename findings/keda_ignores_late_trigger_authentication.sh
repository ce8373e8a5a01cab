#!/usr/bin/env bash
# KEDA 2.20.2 (Go module github.com/kedacore/keda/v2) on Kubernetes 1.34.3 (conda-forge).
#
# If a ScaledObject with an `external` or `external-push` trigger is created before the TriggerAuthentication that
# supplies its caCert, KEDA keeps the scaler that it built without the certificate. Every retry logs `x509: certificate
# signed by unknown authority`, and the ScaledObject stays Ready=False. The opposite order works.
#
# Recreating the ScaledObject under the same name does not repair it. Changing its spec or restarting the operator does.
# In pkg/scaling/scale_handler.go, scalers are cached by name and generation, and `DeleteScalableObject` clears the
# entry only if the scale loop has started. A recreated object has generation 1 again, so it gets the old scaler.
#
# Requires micromamba, go, openssl, python3 with venv, and access to conda-forge, PyPI and the Go module proxy, but no
# cluster. Compiling KEDA with an empty Go cache can take an hour. Prints the observed behavior, and fails if it has
# changed.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
micromamba create --quiet --yes --override-channels --channel conda-forge --prefix "$folder/kubernetes" \
    kubernetes-server=1.34.3 kubernetes-client=1.34.3 etcd=3.4.16
python3 -m venv python
python/bin/pip install --quiet --disable-pip-version-check grpcio==1.86.1
export CGO_ENABLED=0 GOTOOLCHAIN=auto
module=github.com/kedacore/keda/v2@v2.20.2
go mod download "$module"
keda=$(go env GOMODCACHE)/$module
(cd "$keda" && go build -gcflags='all=-N -l -dwarf=false' -ldflags='-s -w' -o "$folder/operator" ./cmd/operator)
# One self-signed certificate identifies every server and the cluster administrator.
openssl req -x509 -newkey rsa:2048 -nodes -subj /O=system:masters/CN=finding -addext subjectAltName=IP:127.0.0.1 \
    -keyout tls.key -out tls.crt 2>/dev/null
cp tls.crt ca.crt
cat >order.py <<'PROGRAM'
import atexit
import json
import socket
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc

ERROR = "x509: certificate signed by unknown authority"
TRIGGERS = ["external", "external-push"]


def start(program, *options):
    with open(f"{Path(program).name}.log", "a") as log:
        process = subprocess.Popen([program, *options], stdout=log, stderr=log)
    atexit.register(stop, process)
    return process


def stop(process):
    process.kill()
    process.wait()


def wait_for(what, condition):
    deadline = time.monotonic() + 300
    while not condition():
        if time.monotonic() > deadline:
            subprocess.run(["tail", *Path().glob("*.log")], stdout=sys.stderr)
            sys.exit(f"timed out waiting for {what}")
        time.sleep(0.5)


def kubectl(*arguments, check=True, **options):
    return subprocess.run(["kubectl", *arguments], check=check, stdout=subprocess.PIPE, text=True, **options).stdout


def start_kubernetes():
    listeners = [socket.create_server(("127.0.0.1", 0)) for _ in range(3)]
    client, peer, api = (listener.getsockname()[1] for listener in listeners)
    for listener in listeners:
        listener.close()
    etcd = f"http://127.0.0.1:{client}"
    start("etcd", f"--listen-client-urls={etcd}", f"--advertise-client-urls={etcd}",
          f"--listen-peer-urls=http://127.0.0.1:{peer}")
    start("kube-apiserver", f"--etcd-servers={etcd}", "--bind-address=127.0.0.1", f"--secure-port={api}",
          "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none", "--client-ca-file=ca.crt",
          "--tls-cert-file=tls.crt", "--tls-private-key-file=tls.key", "--service-account-issuer=finding",
          "--service-account-key-file=tls.key", "--service-account-signing-key-file=tls.key")
    kubectl("config", "set-cluster", "local", f"--server=https://127.0.0.1:{api}", "--certificate-authority=ca.crt")
    kubectl("config", "set-credentials", "local", "--client-certificate=tls.crt", "--client-key=tls.key")
    kubectl("config", "set-context", "local", "--cluster=local", "--user=local")
    kubectl("config", "use-context", "local")
    wait_for("the API server", lambda: kubectl("get", "--raw=/readyz", check=False, stderr=subprocess.DEVNULL) == "ok")
    kubectl("create", "--filename", sys.argv[1])
    kubectl("wait", "--for=condition=Established", "--timeout=120s", "--filename", sys.argv[1])


def start_operator():
    return start("./operator", "--cert-dir=.", "--metrics-bind-address=0", "--health-probe-bind-address=0",
                 "--metrics-service-bind-address=127.0.0.1:0")


def start_scaler():
    # These Protobuf messages mean "the metric `m` has the target or value 1" and "active".
    metric, active = b"\x0a\x05\x0a\x01m\x10\x01", b"\x08\x01"
    methods = {
        "GetMetricSpec": grpc.unary_unary_rpc_method_handler(lambda *_: metric),
        "GetMetrics": grpc.unary_unary_rpc_method_handler(lambda *_: metric),
        "IsActive": grpc.unary_unary_rpc_method_handler(lambda *_: active),
        "StreamIsActive": grpc.unary_stream_rpc_method_handler(lambda *_: iter([active])),
    }
    service = grpc.method_handlers_generic_handler("externalscaler.ExternalScaler", methods)
    server = grpc.server(ThreadPoolExecutor(), [service])
    identity = Path("tls.key").read_bytes(), Path("tls.crt").read_bytes()
    port = server.add_secure_port("127.0.0.1:0", grpc.ssl_server_credentials([identity]))
    server.start()
    return server, f"127.0.0.1:{port}"


def apply(kind, name, **spec):
    resource = {"apiVersion": "keda.sh/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec}
    kubectl("apply", "--server-side", "--filename=-", input=json.dumps(resource))


def apply_authentication(group):
    apply("TriggerAuthentication", group, secretTargetRef=[{"parameter": "caCert", "name": "ca", "key": "ca.crt"}])


def names(group):
    """A group has one TriggerAuthentication, and a Deployment and a ScaledObject for each trigger type."""
    return [f"{group}-{trigger}" for trigger in TRIGGERS]


def apply_scaled_objects(group, interval=5):
    settings = {"metadata": {"scalerAddress": address, "enableTLS": "true"}, "authenticationRef": {"name": group}}
    for name, trigger in zip(names(group), TRIGGERS):
        triggers = [{"type": trigger, **settings}]
        apply("ScaledObject", name, scaleTargetRef={"name": name}, pollingInterval=interval, triggers=triggers)


def ready(name):
    return kubectl("get", "scaledobject", name, "--output=jsonpath={.status.conditions[?(@.type=='Ready')].status}")


def errors(name):
    return sum(ERROR in line and f'"{name}"' in line for line in Path("operator.log").read_text().splitlines())


def report(step, group):
    # The operator needs time to see the change. Only attempts after that count.
    time.sleep(5)
    for name, trigger, before in [(name, trigger, errors(name)) for name, trigger in zip(names(group), TRIGGERS)]:
        wait_for(f"{name} to succeed or fail again", lambda: errors(name) > before or ready(name) == "True")
        status = ready(name)
        print(f"{step}, {trigger}: Ready={status}" + ("" if status == "True" else f", {ERROR}"))


start_kubernetes()
scaler, address = start_scaler()
operator = start_operator()
kubectl("create", "secret", "generic", "ca", "--from-file=ca.crt")
for name in names("control") + names("late") + names("untouched"):
    kubectl("create", "deployment", name, "--image=unused")

apply_authentication("control")
apply_scaled_objects("control")
report("TriggerAuthentication first", "control")

for group in "untouched", "late":
    apply_scaled_objects(group)
    wait_for("the first attempts", lambda: all(map(errors, names(group))))
    apply_authentication(group)
report("ScaledObject first", "late")

kubectl("delete", "scaledobject", *names("late"), "--timeout=120s")
time.sleep(5)
apply_scaled_objects("late")
report("ScaledObject recreated", "late")

apply_scaled_objects("late", interval=6)
report("spec changed", "late")

report("left unchanged", "untouched")
stop(operator)
start_operator()
report("operator restarted", "untouched")
PROGRAM
export PATH=$folder/kubernetes/bin:$PATH KUBECONFIG=$folder/kubeconfig KUBECACHEDIR=$folder/cache
export WATCH_NAMESPACE=default POD_NAMESPACE=default KEDA_CLUSTER_OBJECT_NAMESPACE=default GRPC_VERBOSITY=NONE
seen=$(python/bin/python order.py "$keda/config/crd/bases" || echo "ended with $?")
echo "$seen"
expected="TriggerAuthentication first, external: Ready=True
TriggerAuthentication first, external-push: Ready=True
ScaledObject first, external: Ready=False, x509: certificate signed by unknown authority
ScaledObject first, external-push: Ready=False, x509: certificate signed by unknown authority
ScaledObject recreated, external: Ready=False, x509: certificate signed by unknown authority
ScaledObject recreated, external-push: Ready=False, x509: certificate signed by unknown authority
spec changed, external: Ready=True
spec changed, external-push: Ready=True
left unchanged, external: Ready=False, x509: certificate signed by unknown authority
left unchanged, external-push: Ready=False, x509: certificate signed by unknown authority
operator restarted, external: Ready=True
operator restarted, external-push: Ready=True"
[ "$seen" = "$expected" ] || { echo "this has changed; expected: $expected" >&2; exit 1; }
echo "as described: a late TriggerAuthentication is ignored until the spec changes or the operator restarts"
