"""Starts one node each of Dwell, RabbitMQ and Redis, and runs the benchmarks of the Go and TypeScript clients.

`make -C bench clients` builds the clients, puts tests/amqp/diff on the module path, and points TMPDIR to a real disk.

Usage: sdk_clients.py DWELL_BINARY RABBITMQ_PREFIX ROUNDS
"""

import subprocess
import sys
from pathlib import Path

import brokers

SDKS = Path(__file__).resolve().parents[1] / "sdks"

binary, rabbitmq_prefix, rounds = sys.argv[1:]
client, peer, http, redis = brokers.free_ports(4)
with brokers.data_directory() as directory:
    dwell_command = [binary, "server", f"--data-dir={directory}/dwell"]
    dwell_command += [f"--{name}-address=127.0.0.1:{port}" for name, port in [("client", client), ("peer", peer), ("http", http)]]
    redis_command = ["redis-server", "--bind", "127.0.0.1", "--port", str(redis), "--dir", directory]
    redis_command += ["--save", "", "--appendonly", "yes", "--appendfsync", "always"]
    with (
        brokers.server(dwell_command, client, directory),
        brokers.server(redis_command, redis, directory),
        brokers.rabbitmq(rabbitmq_prefix) as rabbitmq,
    ):
        options = [f"--dwell=127.0.0.1:{client}", f"--rabbitmq={rabbitmq}", f"--rounds={rounds}"]
        subprocess.run(["go", "run", ".", *options], cwd=SDKS / "go/bench", check=True)
        subprocess.run(["node", "bench.js", *options, f"--redis=127.0.0.1:{redis}"], cwd=SDKS / "typescript/bench", check=True)
