#!/usr/bin/env bash
# Found in pamqp 4.0.1 (PyPI), the codec that aio-pika uses. The bug is in `timestamp` in pamqp/decode.py. This script
# compares pamqp with pika 1.5.2 and amqp 5.4.2 (Celery's client).
#
# An AMQP timestamp is a 64-bit count of seconds, and pamqp encodes it that way. When decoding, however, it silently
# treats a value that does not fit in 32 bits as milliseconds, so its own timestamps do not round-trip. The second after
# 2106-02-07 06:28:15 decodes as February 1970, and 31 December 9999, a common way to express "never", decodes as
# January 1978. A "keep until" or "not before" header with such a date appears to be far in the past. pika and amqp
# decode the same bytes correctly.
#
# Requires python3 with venv and access to PyPI, but no broker. Prints the observed behavior, and fails if it has
# changed.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/python"
"$folder/python/bin/pip" install --quiet --disable-pip-version-check pamqp==4.0.1 pika==1.5.2 amqp==5.4.2
cat >"$folder/dates.py" <<'PROGRAM'
from datetime import datetime

import amqp.serialization
import pamqp.decode
import pamqp.encode
import pika.data

for date in ("2106-02-07 06:28:15", "2106-02-07 06:28:16", "9999-12-31 00:00:00"):
    written = pamqp.encode.field_table({"until": datetime.fromisoformat(date + "+00:00")})
    read = {
        "pamqp": pamqp.decode.field_table(written)[1],
        "pika": pika.data.decode_table(written, 0)[0],
        "amqp": amqp.serialization.loads("F", written, 0)[0][0],
    }
    print(f"{date}:", ", ".join(f"{client} {headers['until']:%Y-%m-%d}" for client, headers in read.items()))
PROGRAM
seen=$("$folder/python/bin/python" "$folder/dates.py")
echo "$seen"
expected="2106-02-07 06:28:15: pamqp 2106-02-07, pika 2106-02-07, amqp 2106-02-07
2106-02-07 06:28:16: pamqp 1970-02-19, pika 2106-02-07, amqp 2106-02-07
9999-12-31 00:00:00: pamqp 1978-01-11, pika 9999-12-31, amqp 9999-12-31"
[ "$seen" = "$expected" ] || { echo "this has changed; expected: $expected" >&2; exit 1; }
echo "as described: pamqp writes the year 9999 and reads 1978"
