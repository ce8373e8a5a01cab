// Names bars in local time. Offsets come from the server, whose time zone rules can be newer than the browser's.

import type { Timeline, TimelineBucket } from "../../api/schema";
import { DAY, HOUR, MINUTE, SECOND } from "../../lib/clock";
import { formatOffset, toMs } from "../../lib/time";

const format = (options: Intl.DateTimeFormatOptions) =>
  new Intl.DateTimeFormat("en", { ...options, timeZone: "UTC" }).format;
const clock = format({ timeStyle: "short", hourCycle: "h23" });
const weekday = format({ weekday: "short" });
const day = format({ month: "short", day: "numeric" });
const month = format({ month: "short" });
const year = format({ year: "numeric" });

/** Returns a date whose UTC fields show the local time. */
const wall = (bucket: TimelineBucket, at = bucket.start) => new Date(toMs(at) + bucket.utc_offset_seconds * SECOND);

/** Returns the name of a bar, such as `Sun, Mar 14, 2027 (23 hours)`. */
export function barLabel({ unit }: Timeline, bucket: TimelineBucket): string {
  const start = wall(bucket);
  if (unit === "month") return `${month(start)} ${year(start)}`;
  const date = `${weekday(start)}, ${day(start)}, ${year(start)}`;
  const hours = (toMs(bucket.end) - toMs(bucket.start)) / HOUR;
  if (unit === "day") return hours === 24 ? date : `${date} (${hours} hours)`;
  return `${date}, ${clock(start)}–${clock(wall(bucket, bucket.end))} ${formatOffset(bucket.utc_offset_seconds)}`;
}

/** Returns the dates or times that all bars cover. */
export function rangeLabel({ unit, buckets }: Timeline): string {
  const [first, last] = [buckets[0], buckets.at(-1)];
  if (!first || !last) return "";
  const date = (at: Date) => (unit === "month" ? `${month(at)} ${year(at)}` : `${day(at)}, ${year(at)}`);
  const ends =
    unit === "day" || unit === "month"
      ? [wall(first), wall(last)].map(date)
      : [wall(first), wall(last, last.end)].map((at) => `${date(at)}, ${clock(at)}`);
  return [...new Set(ends)].join(" to ");
}

/** For each unit: the round distances between ticks, a bar's number, and the two lines of a tick's label. */
const AXES = {
  minute: { steps: [1, 2, 5, 10, 15, 30, 60, 120, 240], number: (at: Date) => +at / MINUTE, lines: [clock, day] },
  hour: { steps: [1, 2, 3, 6, 12, 24, 48, 96, 168], number: (at: Date) => +at / HOUR, lines: [clock, day] },
  day: { steps: [1, 2, 3, 7, 14, 28, 56, 112], number: (at: Date) => Math.floor(+at / DAY), lines: [day, year] },
  month: {
    steps: [1, 2, 3, 6, 12, 24, 48],
    number: (at: Date) => 12 * at.getUTCFullYear() + at.getUTCMonth(),
    lines: [month, year],
  },
} as const;

/** Returns about `countMax` axis labels by position, in bars. A time marks the start of its bar, and a date the middle. */
export function axisLabels({ unit, buckets }: Timeline, countMax: number): Map<number, string> {
  const {
    steps,
    number,
    lines: [detail, context],
  } = AXES[unit ?? "hour"];
  const step = steps.find((step) => buckets.length / step <= countMax) ?? Math.max(...steps);
  const labels = new Map<number, string>();
  let previous: Date | undefined;
  for (const [index, bucket] of buckets.entries()) {
    const at = wall(bucket);
    const isRepeatedHour = step > 1 && previous?.getTime() === at.getTime();
    if (number(at) % step !== 0 || isRepeatedHour) continue;
    const suffix = previous && context(previous) === context(at) ? "" : `\n${context(at)}`;
    labels.set(detail === clock ? index : index + 0.5, detail(at) + suffix);
    previous = at;
  }
  return labels;
}
