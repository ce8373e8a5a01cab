"""Clients that reach the cluster only through `kubectl port-forward`."""

import json


def test_clients_and_administration_work_through_one_followers_port(node, namespace, release, traffic):
    release.install()
    address = release.pods()["dwell-0"]["status"]["hostIP"]
    # As on a workstation, the pods' names do not resolve. The Service's name leads to the forwarded port.
    outside = {
        "dnsPolicy": "None",
        "dnsConfig": {"nameservers": ["127.0.0.1"]},
        "hostAliases": [{"ip": address, "hostnames": [release.host]}],
    }

    def forward(port):
        return namespace.port_forward(release.pod_with_role("follower"), port, address)

    def dwell(*arguments):
        with forward(7600) as port:
            return release.as_client(*arguments, port=port, spec=outside)

    with traffic, traffic.step("commands through a forwarded port"):
        with forward(7600) as client_port, forward(5672) as amqp_port:
            traffic.start_script("round-trip", "round_trip.py", str(client_port), str(amqp_port), spec=outside)
            namespace.wait_finished("round-trip")
        dwell("queue", "declare", "forwarded")
        dwell("publish", "forwarded", "--body=hello", "--delay=100ms")
        assert "hello" in dwell("consume", "forwarded", "--count=1")

        rows = [json.loads(line) for line in dwell("status", "--output=json").splitlines()]
        assert sorted(row["role"] for row in rows if "role" in row) == ["follower", "follower", "leader"]
        dwell("namespace", "create", "third")
        dwell("backup", "create", "--to=/scratch/backup")
        for command in ("digest", "snapshot", "moves", "transfer-leader"):
            dwell("cluster", command)
