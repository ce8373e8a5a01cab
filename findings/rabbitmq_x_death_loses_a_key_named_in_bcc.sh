#!/usr/bin/env bash
# Found in RabbitMQ 3.13.7 on Erlang 26.2.5 (conda-forge), in `record_death` of the `mc` module.
#
# RabbitMQ hides `BCC` keys from `x-death` by subtracting them from the message's current routing keys. If a dead-letter
# routing key equals a `BCC` key, the next `x-death` entry has an empty `routing-keys` list. Retry code that republishes
# with the first key of that list then has no key to use.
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
    channel = connection.channel()
    channel.confirm_delivery()
    channel.queue_declare("parked")
    for queue, target in [("first", "second"), ("second", "parked")]:
        arguments = {"x-message-ttl": 1, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": target}
        channel.queue_declare(queue, arguments=arguments)
    channel.queue_bind("first", "amq.fanout")
    letters = channel.consume("parked", inactivity_timeout=30)
    for key in ["other", "second"]:
        channel.basic_publish("amq.fanout", "key", b"", pika.BasicProperties(headers={"BCC": [key]}))
        print(f"BCC {key}:", next(letters)[1].headers["x-death"][0]["routing-keys"])
PROGRAM
)
echo "$seen"
expected="BCC other: ['second']
BCC second: []"
[ "$seen" = "$expected" ] || { echo "this has changed; expected: $expected" >&2; exit 1; }
echo "as described: the entry has no routing key"
