import { computed } from "@preact/signals";
import type { CalendarUnit, Timeline, TimelineBucket } from "../../api/schema";
import { DAY, HOUR, MINUTE, now, SECOND, YEAR } from "../../lib/clock";
import { type Params, useParams } from "../../lib/navigation";
import { timeZone } from "../../lib/preferences";
import { formatTime, startOfDay, toMs, toTimestamp } from "../../lib/time";

/** A half-open interval, in milliseconds since the Unix epoch. */
export interface Range {
  from: number;
  to: number;
}

const SPAN_MIN = 5 * MINUTE;
export const SPAN_MAX = 10 * YEAR;
const PRESETS = new Map([
  ["1h", HOUR],
  ["24h", DAY],
  ["7d", 7 * DAY],
  ["30d", 30 * DAY],
  ["1y", YEAR],
  ["10y", SPAN_MAX],
]);
/** The presets that are one date, by their distance from today. */
const DATES = ["Today", "Tomorrow"];
const UNITS: [CalendarUnit, number][] = [
  ["minute", MINUTE],
  ["hour", HOUR],
  ["day", DAY],
  ["month", 28 * DAY],
];
/** The server's limit of 500, less a margin for partial bars. */
const BARS_MAX = 490;

const today = computed(() => startOfDay(now.value, 0));

export const clamp = (value: number, min: number, max: number) => Math.min(Math.max(value, min), max);
export const formatRange = ({ from, to }: Range) => `${formatTime(from)} to ${formatTime(to)}`;
export const midpoint = ({ from, to }: Range) => (from + to) / 2;

export const barRange = (first: TimelineBucket, last = first): Range => ({
  from: toMs(first.start),
  to: toMs(last.end),
});

/** Returns whether `range` divides no bar. A bar that was selected in another time zone can. */
export function fitsBars({ buckets }: Timeline, range: Range): boolean {
  return !buckets.some(({ start, end }) => [range.from, range.to].some((at) => toMs(start) < at && at < toMs(end)));
}

function parseRange(text = ""): Range | undefined {
  const [from = 0, to = 0] = text.split("_").map(toMs);
  return from < to ? { from, to } : undefined;
}

function parseSpan({ span = "", from = "" }: Params): { from?: number; span: number } {
  const days = DATES.findIndex((label) => label.toLowerCase() === span);
  if (days >= 0) {
    const start = startOfDay(today.value, days);
    return { from: start, span: startOfDay(start, 1) - start };
  }
  const ms = PRESETS.get(span) ?? (Number.parseInt(span, 10) * SECOND || DAY);
  return { from: toMs(from) || undefined, span: clamp(ms, SPAN_MIN, SPAN_MAX) };
}

export type TimelineView = ReturnType<typeof useTimelineView>;

/** Returns the visible range and the selected bar from the URL. Without `from`, the range starts now. */
export function useTimelineView() {
  const { params, update, hrefWith } = useParams();
  const { from, span } = parseSpan(params);
  const units = UNITS.filter(([, ms]) => span / ms <= BARS_MAX).map(([unit]) => unit);
  const unit = units.find((unit) => unit === params.unit);
  const start = () => from ?? now.peek();
  const noBar = { bar: undefined, bar_queue: undefined };

  function show(range: Range) {
    const seconds = Math.round(clamp(range.to - range.from, SPAN_MIN, SPAN_MAX) / SECOND);
    // The server cannot list the messages of a bar that is more than ten years away.
    const fromMs = Math.min(range.from, now.peek() + SPAN_MAX - DAY - seconds * SECOND);
    // Nothing is scheduled in the past, so a range that reaches it follows the current time instead.
    const from = fromMs > now.peek() ? toTimestamp(fromMs) : undefined;
    update({ ...noBar, from, span: `${seconds}s`, unit: seconds * SECOND === span ? unit : undefined });
  }

  return {
    query: {
      queue: params.queue,
      from: from ? toTimestamp(from) : undefined,
      span: `${span}ms`,
      unit,
      time_zone: timeZone.value,
    },
    /** The units that do not divide the range into too many bars. */
    units,
    selectUnit: (unit: string) => update({ ...noBar, unit }),
    presets: [...DATES, ...PRESETS.keys()].map((label) => ({
      label,
      href: hrefWith({ ...noBar, from: undefined, unit: undefined, span: label.toLowerCase() }),
      current: DATES.includes(label) ? label.toLowerCase() === params.span : !from && PRESETS.get(label) === span,
    })),
    bar: parseRange(params.bar),
    selectBar: (bar?: Range) => update({ ...noBar, bar: bar && `${toTimestamp(bar.from)}_${toTimestamp(bar.to)}` }),
    show,
    pan: (direction: -1 | 1) =>
      show({ from: start() + (direction * span) / 2, to: start() + (direction * span) / 2 + span }),
    /** Scales the range by `factor`, keeping the time `anchor` in place. */
    zoom(factor: number, anchor = from ? from + span / 2 : start()) {
      const newSpan = clamp(span * factor, SPAN_MIN, SPAN_MAX);
      const newFrom = anchor - ((anchor - start()) * newSpan) / span;
      show({ from: newFrom, to: newFrom + newSpan });
    },
  };
}
