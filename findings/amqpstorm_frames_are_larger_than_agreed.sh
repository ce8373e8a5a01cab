#!/usr/bin/env bash
# AMQPStorm 3.1.4 (PyPI): amqpstorm/basic.py, `Basic._create_content_body`.
#
# Body frames exceed the negotiated size by 8 bytes. `frame_max` limits the whole frame, but AMQPStorm splits a body
# into chunks of that size and then adds the 7-byte frame header and the end byte. A server that enforces the limit
# closes the connection as soon as a body fills a frame. The bug goes unnoticed with RabbitMQ, which tolerates 8 extra
# bytes.
#
# Requires python3 with venv and access to PyPI. The script includes a stub broker. Prints the observed behavior, and
# fails if it has changed.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
python3 -m venv python
python/bin/pip install --quiet --disable-pip-version-check amqpstorm==3.1.4 pamqp==4.0.1
seen=$(python/bin/python - <<'PROGRAM'
import socket
import struct
import threading

import amqpstorm
from pamqp import commands, frame

AGREED = 8192
HEAD, END = 7, 1
listener = socket.create_server(("127.0.0.1", 0))
largest = 0
answers = {
    "Connection.StartOk": commands.Connection.Tune(channel_max=10, frame_max=AGREED, heartbeat=0),
    "Connection.Open": commands.Connection.OpenOk(),
    "Channel.Open": commands.Channel.OpenOk(),
    "Channel.Close": commands.Channel.CloseOk(),
    "Connection.Close": commands.Connection.CloseOk(),
}


def play_broker():
    global largest
    connection, _ = listener.accept()
    stream = connection.makefile("rb")
    assert stream.read(8) == b"AMQP\x00\x00\x09\x01"
    connection.sendall(frame.marshal(commands.Connection.Start(0, 9, {}, "PLAIN", "en_US"), 0))
    while head := stream.read(HEAD):
        kind, channel, length = struct.unpack(">BHI", head)
        whole = head + stream.read(length + END)
        largest = max(largest, len(whole))
        if kind == 1:
            _, _, method = frame.unmarshal(whole)
            if method.name in answers:
                connection.sendall(frame.marshal(answers[method.name], channel))


threading.Thread(target=play_broker, daemon=True).start()
with amqpstorm.Connection("127.0.0.1", "guest", "guest", port=listener.getsockname()[1], heartbeat=0) as connection:
    with connection.channel() as channel:
        channel.basic.publish(b"x" * 20000, "queue")
print(f"agreed: frames of {AGREED} bytes; largest sent: {largest}")
PROGRAM
)
echo "$seen"
expected="agreed: frames of 8192 bytes; largest sent: 8200"
[ "$seen" = "$expected" ] || { echo "this has changed; expected: $expected" >&2; exit 1; }
echo "as described: 8 bytes too many"
