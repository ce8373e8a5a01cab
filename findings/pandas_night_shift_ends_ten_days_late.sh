#!/usr/bin/env bash
# pandas 3.1.2 (PyPI).
#
# `BusinessHour` supports hours that run past midnight. With shifts from 22:00 to 06:00, Friday's shift lasts until
# Saturday morning, so nine business hours after Friday 00:00 is Saturday 01:00. That is the result of adding one hour
# nine times. Adding the nine hours at once gives a Tuesday, ten days later. Eight hours at once give Monday 00:00,
# which is in no shift at all.
#
# Requires python3 with venv and access to PyPI. Prints the observed behavior, and fails if it has changed.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/python"
"$folder/python/bin/pip" install --quiet --disable-pip-version-check pandas==3.1.2
cat >"$folder/shifts.py" <<'PROGRAM'
import pandas

hour = pandas.offsets.BusinessHour(start="22:00", end="06:00")
start = pandas.Timestamp("2027-01-08 00:00")
for count in [7, 8, 9]:
    stepwise = start
    for _ in range(count):
        stepwise += hour
    at_once = start + count * hour
    print(f"{count} hours: stepwise {stepwise:%a %d %H:%M}, at once {at_once:%a %d %H:%M}, open {hour.is_on_offset(at_once)}")
PROGRAM
seen=$("$folder/python/bin/python" "$folder/shifts.py")
echo "$seen"
expected="7 hours: stepwise Fri 08 23:00, at once Fri 08 23:00, open True
8 hours: stepwise Sat 09 00:00, at once Mon 11 00:00, open False
9 hours: stepwise Sat 09 01:00, at once Tue 19 01:00, open True"
[ "$seen" = "$expected" ] || { echo "this has changed; expected: $expected" >&2; exit 1; }
echo "as described: nine business hours end ten days late"
