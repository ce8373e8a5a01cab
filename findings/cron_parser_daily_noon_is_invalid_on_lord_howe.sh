#!/usr/bin/env bash
# cron-parser 5.10.7 with luxon 3.7.2 (npm): dist/CronDate.js, `addHour`, called for `#matchHour` of dist/CronExpression.js.
#
# On Lord Howe Island clocks go back by half an hour in April, from 2:00 to 1:30. There `0 12 * * *`, each day at noon, far from that
# change, has no next time on that day: `next` raises "Invalid expression, loop limit exceeded", and `take` ends its list early without
# an error. On a day of a change the search goes hour by hour, and a step is to add an hour and go to the start of that hour. From 1:00
# that is the second 1:30, and then the same 1:00 again. In Sydney, where clocks go back a whole hour that night, all is well.
#
# Needs node with npm, and its registry. Prints what it saw, and fails if that is not so any more.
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
