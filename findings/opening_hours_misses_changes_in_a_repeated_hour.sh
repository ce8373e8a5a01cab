#!/usr/bin/env bash
# opening_hours_py 2.1.4 (PyPI).
#
# `is_open` and `next_change` contradict each other when daylight saving time ends. With hours from 02:30 to 09:00 in
# Berlin, `is_open` is true from the first 02:30, false again from the second 02:00, and true from the second 02:30.
# `next_change` reports neither of the first two changes, so a program that sleeps until the next change acts on the
# wrong state for half an hour.
#
# Requires python3 with venv and access to PyPI. Prints the observed behavior, and fails if it has changed.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/python"
"$folder/python/bin/pip" install --quiet --disable-pip-version-check opening_hours_py==2.1.4
cat >"$folder/changes.py" <<'PROGRAM'
from datetime import datetime
from zoneinfo import ZoneInfo

from opening_hours import OpeningHours

berlin = ZoneInfo("Europe/Berlin")
hours = OpeningHours("02:30-09:00", timezone=berlin)
for time in ["02:15+02:00", "02:45+02:00", "02:15+01:00"]:
    at = datetime.fromisoformat(f"2027-10-31T{time}").astimezone(berlin)
    print(f"{at:%H:%M%z}: open {hours.is_open(at)}, next change {hours.next_change(at):%H:%M%z}")
PROGRAM
seen=$("$folder/python/bin/python" "$folder/changes.py")
echo "$seen"
expected="02:15+0200: open False, next change 02:30+0100
02:45+0200: open True, next change 09:00+0100
02:15+0100: open False, next change 02:30+0100"
[ "$seen" = "$expected" ] || { echo "this has changed; expected: $expected" >&2; exit 1; }
echo "as described: the state changes twice before the next change that is reported"
