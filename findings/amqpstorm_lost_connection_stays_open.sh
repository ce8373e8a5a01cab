#!/usr/bin/env bash
# AMQPStorm 3.1.4 (PyPI): amqpstorm/connection.py, `Connection.open`.
#
# A server can disconnect without a close handshake, for example when it is killed. AMQPStorm's reader detects and logs
# the disconnect immediately, but the application is not notified. The connection still appears open, and
# `check_for_errors` raises nothing. Published messages are silently lost until the heartbeat timeout, which is a minute
# or more by default. The cause is that `open` replaces the list of errors, while the reader and the writer keep
# appending to the old list.
#
# Even after the timeout, a loop over a channel's messages ends without an error, as if the application had closed the
# connection. According to the 3.1 changelog, the loop should raise an exception after a network failure. However,
# `check_for_errors` calls `close` first, which makes the failure look like a deliberate close.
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
import logging
import socket
import struct
import threading

import amqpstorm
from pamqp import commands, frame

HEAD, END = 7, 1
HEARTBEAT_SECONDS = 20
listener = socket.create_server(("127.0.0.1", 0))
answers = {
    "Connection.StartOk": commands.Connection.Tune(channel_max=10, frame_max=8192, heartbeat=HEARTBEAT_SECONDS),
    "Connection.Open": commands.Connection.OpenOk(),
    "Channel.Open": commands.Channel.OpenOk(),
}


def play_broker_that_dies():
    """Answers until the first message has come, and ends the connection then."""
    connection, _ = listener.accept()
    with connection, connection.makefile("rb") as stream:
        assert stream.read(8) == b"AMQP\x00\x00\x09\x01"
        connection.sendall(frame.marshal(commands.Connection.Start(0, 9, {}, "PLAIN", "en_US"), 0))
        while head := stream.read(HEAD):
            kind, channel, length = struct.unpack(">BHI", head)
            whole = head + stream.read(length + END)
            if kind == frame.constants.FRAME_BODY:
                return
            if kind == frame.constants.FRAME_METHOD:
                _, _, method = frame.unmarshal(whole)
                if method.name in answers:
                    connection.sendall(frame.marshal(answers[method.name], channel))


reader_ended = threading.Event()
log = logging.Handler()
log.emit = lambda record: reader_ended.set()
logging.getLogger("amqpstorm.io").addHandler(log)
threading.Thread(target=play_broker_that_dies, daemon=True).start()
connection = amqpstorm.Connection("127.0.0.1", "guest", "guest", port=listener.getsockname()[1], heartbeat=HEARTBEAT_SECONDS)
channel = connection.channel()
channel.basic.publish("the last to arrive", "queue")
assert reader_ended.wait(60), "the reader has said nothing"

for _ in range(3):
    channel.basic.publish("to nobody", "queue")
connection.check_for_errors()
print("published after the end: 3; connection is open:", connection.is_open)
# This call checks for errors while it waits for messages.
print("messages that came, without an error:", len(list(channel.build_inbound_messages())))
try:
    connection.check_for_errors()
except amqpstorm.AMQPConnectionError as error:
    print("error afterwards:", error)
PROGRAM
)
echo "$seen"
expected="published after the end: 3; connection is open: True
messages that came, without an error: 0
error afterwards: Connection dead, no heartbeat or data received in >= 20s"
[ "$seen" = "$expected" ] || { echo "this has changed; expected: $expected" >&2; exit 1; }
echo "as described: nobody there, and no error before heartbeats were missed"
