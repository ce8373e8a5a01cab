#!/usr/bin/env bash
# Found in RabbitMQ 3.13.7 on Erlang 26.2.5 (conda-forge).
#
# If a `basic.get` delivery is unacknowledged when a channel sets a global prefetch limit, it takes up one slot.
# Acknowledging it does not free the slot, so the channel's consumers keep a lower limit than they asked for.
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
import sys

import pika

parameters = pika.ConnectionParameters("127.0.0.1", int(sys.argv[1]), connection_attempts=120, retry_delay=1)
with pika.BlockingConnection(parameters) as connection:
    for order in ["get, ack, qos", "get, qos, ack"]:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare(order)
        for _ in range(10):
            channel.basic_publish("", order, b"")
        steps = {
            "get": lambda: channel.basic_get(order),
            "ack": lambda: channel.basic_ack(1),
            "qos": lambda: channel.basic_qos(prefetch_count=3, global_qos=True),
        }
        for step in order.split(", "):
            steps[step]()
        channel.basic_consume(order, lambda *_: None)
        ready = channel.queue_declare(order, passive=True).method.message_count
        print(f"{order}: {9 - ready} delivered")
PROGRAM
)
echo "$seen"
expected="get, ack, qos: 3 delivered
get, qos, ack: 2 delivered"
[ "$seen" = "$expected" ] || { echo "this has changed; expected: $expected" >&2; exit 1; }
echo "as described: the acknowledged delivery still counts"
