#!/usr/bin/env bash
# cron-parser 5.10.7 with luxon 3.7.2 (npm): dist/CronDate.js, `addHour`, reached from `#matchHour` in dist/CronExpression.js.
#
# On Lord Howe Island, daylight saving time ends in April with a half-hour change from 2:00 to 1:30. On that day, `0 12
# * * *` (daily at noon, far from the transition) has no next occurrence: `next` throws "Invalid expression, loop limit
# exceeded", and `take` silently returns a short list. On a transition day, the search advances by adding an hour and
# rounding down to the start of the hour. From 1:00, that leads to the second 1:30 and then back to the same 1:00.
# Sydney, where clocks go back a full hour that night, is unaffected.
#
# Requires node, npm and access to the npm registry. Prints the observed behavior, and fails if it has changed.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
echo '{}' >package.json
npm install --silent --no-audit --no-fund --ignore-scripts cron-parser@5.10.7 luxon@3.7.2
cat >noon.js <<'PROGRAM'
const { CronExpressionParser, CronDate } = require("cron-parser");

for (const tz of ["Australia/Sydney", "Australia/Lord_Howe"]) {
  const noon = (from) => CronExpressionParser.parse("0 12 * * *", { tz, currentDate: new Date(from) });
  const days = noon("2025-04-03T00:00Z").take(6).map((date) => date.getDate());
  console.log(`${tz}: six noons from 3 April 2025: ${days.join(" ")}`);
  let next;
  try {
    next = noon("2025-04-05T03:00Z").next().toISOString();
  } catch (error) {
    next = error.message;
  }
  console.log(`${tz}: after the noon of 5 April: ${next}`);
  const date = new CronDate(new Date("2025-04-05T14:00Z"), tz); // 1:00 in both zones
  const before = date.getTime();
  date.addHour();
  console.log(`${tz}: an hour's step from 1:00 goes on by ${(date.getTime() - before) / 60000} minutes`);
}
PROGRAM
seen=$(node noon.js)
echo "$seen"
expected="Australia/Sydney: six noons from 3 April 2025: 3 4 5 6 7 8
Australia/Sydney: after the noon of 5 April: 2025-04-06T02:00:00.000Z
Australia/Sydney: an hour's step from 1:00 goes on by 60 minutes
Australia/Lord_Howe: six noons from 3 April 2025: 3 4 5
Australia/Lord_Howe: after the noon of 5 April: Invalid expression, loop limit exceeded
Australia/Lord_Howe: an hour's step from 1:00 goes on by 0 minutes"
[ "$seen" = "$expected" ] || { echo "this has changed; expected: $expected" >&2; exit 1; }
echo "as described: a daily schedule ends on the day when clocks go back by half an hour"
