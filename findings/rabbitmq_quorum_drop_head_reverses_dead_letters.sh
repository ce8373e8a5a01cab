#!/usr/bin/env bash
# Found in RabbitMQ 3.13.7 on Erlang 26.2.5 (conda-forge). The bug is in `evaluate_limit` of the `rabbit_fifo` module.
#
# When one publish pushes several messages out of a quorum queue with `x-max-length-bytes`, they reach the dead-letter
# queue in reverse order. A classic queue with the same arguments keeps their order. A program that uses the dead-letter
# queue for overflow therefore processes newer messages before older ones after it migrates to quorum queues.
#
# Requires micromamba, python3, and access to conda-forge and PyPI. Prints the observed behavior, and fails if it has
# changed.
set -euo pipefail
folder=$(mktemp -d)
end() {
    [ -z "${server:-}" ] || { kill "$server" && wait "$server" && epmd -kill; } >"$folder/end.log" 2>&1 || true
    rm -rf "$folder"
}
trap end EXIT
cd "$folder"
micromamba create --quiet --yes --override-channels --channel conda-forge --prefix "$folder/rabbitmq" \
    rabbitmq-server=3.13.7 erlang=26.2.5
python3 -m venv python
python/bin/pip install --quiet --disable-pip-version-check pika==1.5.2
read -r port distribution names < <(python3 - <<'PROGRAM'
import socket

sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(3)]
print(*(each.getsockname()[1] for each in sockets))
PROGRAM
)
export HOME="$folder" PATH="$folder/rabbitmq/bin:$PATH" ERL_EPMD_PORT="$names" RABBITMQ_NODENAME=finding@localhost
export RABBITMQ_NODE_IP_ADDRESS=127.0.0.1 RABBITMQ_NODE_PORT="$port" RABBITMQ_DIST_PORT="$distribution"
rabbitmq/lib/rabbitmq/sbin/rabbitmq-server >server.log 2>&1 &
server=$!

seen=$(python/bin/python -W ignore - "$port" <<'PROGRAM'
import itertools
import sys

import pika

parameters = pika.ConnectionParameters("127.0.0.1", int(sys.argv[1]), connection_attempts=120, retry_delay=1)
with pika.BlockingConnection(parameters) as connection:
    for kind in ["classic", "quorum"]:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare(f"{kind}-overflow", durable=True)
        target = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": f"{kind}-overflow"}
        channel.queue_declare(kind, durable=True, arguments={"x-queue-type": kind, "x-max-length-bytes": 3, **target})
        for body in [b"1", b"2", b"3", b"444"]:
            channel.basic_publish("", kind, body)
        letters = itertools.islice(channel.consume(f"{kind}-overflow", inactivity_timeout=30), 3)
        print(f"{kind}:", *(body.decode() for _, _, body in letters))
PROGRAM
)
echo "$seen"
expected="classic: 1 2 3
quorum: 3 2 1"
[ "$seen" = "$expected" ] || { echo "this has changed; expected: $expected" >&2; exit 1; }
echo "as described: the quorum queue reverses its dead letters"
