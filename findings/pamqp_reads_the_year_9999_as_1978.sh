#!/usr/bin/env bash
# pamqp 4.0.1 (PyPI), the codec of aio-pika: pamqp/decode.py, `timestamp`; beside pika 1.5.2 and amqp 5.4.2, Celery's client.
#
# An AMQP timestamp is 64 bits of seconds, and pamqp writes it so. When it reads one that does not fit 32 bits, it guesses that
# milliseconds were meant, and says nothing. So it does not read back what it wrote itself: the second after 2106-02-07 06:28:15 is in
# February 1970, and 31 December 9999, a common way to say "never", is in January 1978. A header that says "keep until" or "not before"
# with such a date has long passed. pika and amqp read the same bytes rightly.
#
# Needs python3 with venv, and PyPI; no broker. Prints what it saw, and fails if that is not so any more.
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
