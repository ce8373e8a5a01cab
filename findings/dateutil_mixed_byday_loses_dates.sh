#!/usr/bin/env bash
# python-dateutil 4.0.0 (PyPI), directly and through recurring-ical-events 3.10.3 with icalendar 7.3.3.
#
# In a recurrence rule, BYDAY is a list of alternatives, and each weekday may have a position (RFC 5545, section 3.3.10).
# So BYDAY=1MO,FR means the first Monday and every Friday. If a list has weekdays both with and without a position,
# dateutil returns only the dates that match one of each kind. This rule therefore yields nothing, although each half
# works alone. No error is raised, and recurring-ical-events shows only the event's start.
#
# Requires python3 with venv and access to PyPI. Prints the observed behavior, and fails if it has changed.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/python"
"$folder/python/bin/pip" install --quiet --disable-pip-version-check \
    python-dateutil==4.0.0 recurring-ical-events==3.10.3 icalendar==7.3.3
cat >"$folder/days.py" <<'PROGRAM'
from datetime import datetime

import icalendar
import recurring_ical_events
from dateutil.rrule import rrulestr

start = datetime(2027, 2, 1)
end = datetime(2027, 2, 28)
for weekdays in ["1MO", "FR", "1MO,FR"]:
    # An interval of 100 years keeps the search for a match short.
    rule = f"FREQ=MONTHLY;INTERVAL=1200;BYDAY={weekdays}"
    print(f"dateutil, {weekdays}:", [day.day for day in rrulestr(rule, dtstart=start).between(start, end, inc=True)])

lines = ["BEGIN:VCALENDAR", "BEGIN:VEVENT", "UID:1", "DTSTART;VALUE=DATE:20270201", f"RRULE:{rule}", "END:VEVENT", "END:VCALENDAR"]
events = recurring_ical_events.of(icalendar.Calendar.from_ical("\r\n".join(lines))).between(start, end)
print("recurring-ical-events, 1MO,FR:", [event.start.day for event in events])
PROGRAM
seen=$("$folder/python/bin/python" "$folder/days.py")
echo "$seen"
expected="dateutil, 1MO: [1]
dateutil, FR: [5, 12, 19, 26]
dateutil, 1MO,FR: []
recurring-ical-events, 1MO,FR: [1]"
[ "$seen" = "$expected" ] || { echo "this has changed; expected: $expected" >&2; exit 1; }
echo "as described: the Fridays of February 2027 are lost"
