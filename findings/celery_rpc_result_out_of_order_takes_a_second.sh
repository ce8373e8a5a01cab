#!/usr/bin/env bash
# celery 5.6.3 with kombu 5.7.0 (PyPI): celery/backends/asynchronous.py, `Drainer.drain_events_until`, with the result backend rpc://.
#
# Fetching results out of order takes a full second per result, even if they arrived long ago. While the client waits
# for one result, it buffers any others that arrive. When a buffered result is requested, the client first waits up to a
# second for another event on its connection, and only then checks the buffer. As a result, `[result.get() for result in
# results]` takes a second for every task that was overtaken by a later one, which happens with multiple workers,
# retries and priorities.
#
# Requires python3 with venv and access to PyPI, but no broker: the script uses kombu's in-memory transport. Prints the
# observed behavior, and fails if it has changed.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
python3 -m venv python
python/bin/pip install --quiet --disable-pip-version-check celery==5.6.3 kombu==5.7.0
seen=$(python/bin/python - <<'PROGRAM'
import time

from celery import Celery
from celery.contrib.testing.worker import start_worker

app = Celery("finding", broker="memory://", backend="rpc://")


@app.task
def same(number):
    return number


with start_worker(app, pool="solo", perform_ping_check=False, loglevel="error"):
    for order in ([0, 1, 2, 3], [3, 2, 1, 0], [3, 0, 1, 2]):
        results = [same.delay(number) for number in range(4)]
        # Let all tasks finish before any result is requested.
        time.sleep(2)
        print("asked for", *order, end=":")
        for number in order:
            began = time.monotonic()
            assert results[number].get(timeout=30) == number
            print(" at once" if time.monotonic() - began < 0.5 else " a second", end="")
        print()
PROGRAM
)
echo "$seen"
expected="asked for 0 1 2 3: at once at once at once at once
asked for 3 2 1 0: at once a second a second a second
asked for 3 0 1 2: at once a second a second a second"
[ "$seen" = "$expected" ] || { echo "this has changed; expected: $expected" >&2; exit 1; }
echo "as described: what was there took a second, but for results in the order of their tasks"
