#!/usr/bin/env bash
# rabbitmq-amqp-python-client 1.0.1 (PyPI), compared with its own plain encoder.
#
# A management request without a body, such as the one that `queue_info` or `delete_queue` sends, has its sections out
# of order. `Message.encode_delete` overwrites the first four bytes, which are the empty header section, with a null
# amqp-value section. The body then precedes the properties, which AMQP 1.0 (part 3, section 3.2) does not allow, so a
# broker that checks the order refuses the request. A header that is not empty would leave stray bytes, but the client's
# own requests have none.
#
# Requires python3 with venv and access to PyPI, but no broker. Prints the observed behavior, and fails if it has
# changed.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/python"
"$folder/python/bin/pip" install --quiet --disable-pip-version-check rabbitmq-amqp-python-client==1.0.1
cat >"$folder/encode.py" <<'PROGRAM'
from unittest.mock import Mock

from rabbitmq_amqp_python_client import Message

message = Message(body=None, subject="GET", durable=False)
link = Mock()
link.target.address = "/management"
message.send(link)
print("encoded:", bytes(message.encode()).hex(" "))
print("sent:   ", bytes(link.stream.call_args.args[0]).hex(" "))
PROGRAM
seen=$("$folder/python/bin/python" "$folder/encode.py")
echo "$seen"
expected="encoded: 00 53 70 45 00 53 73 c0 09 04 40 40 40 a1 03 47 45 54
sent:    00 53 77 40 00 53 73 c0 09 04 40 40 40 a1 03 47 45 54"
[ "$seen" = "$expected" ] || { echo "this has changed; expected: $expected" >&2; exit 1; }
echo "as described: a null body (00 53 77 40) replaces the header (00 53 70 45), and precedes the properties (00 53 73)"
