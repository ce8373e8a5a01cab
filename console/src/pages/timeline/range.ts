import type { Timeline } from "../../api/schema";
import { DAY, HOUR, MINUTE, now, SECOND, YEAR } from "../../lib/clock";
import { useParams } from "../../lib/navigation";
import { formatTime, toMs, toTimestamp } from "../../lib/time";

/** A half-open interval, in milliseconds since the Unix epoch. */
export interface Range {
  from: number;
  to: number;
}

const SPAN_MIN = MINUTE;
const SPAN_MAX = 10 * YEAR;
const PRESETS = new Map([
  ["5m", 5 * MINUTE],
  ["1h", HOUR],
  ["6h", 6 * HOUR],
  ["24h", DAY],
  ["7d", 7 * DAY],
  ["30d", 30 * DAY],
  ["1y", YEAR],
  ["10y", SPAN_MAX],
]);

export const clamp = (value: number, min: number, max: number) => Math.min(Math.max(value, min), max);
export const formatRange = ({ from, to }: Range) => `${formatTime(from)} to ${formatTime(to)}`;
export const midpoint = ({ from, to }: Range) => (from + to) / 2;

/** Returns the range of `count` bars, starting with the one at `index`. */
export function barRange(timeline: Timeline, index: number, count = 1): Range {
  const from = toMs(timeline.from) + index * timeline.bucket_ms;
  return { from, to: from + count * timeline.bucket_ms };
}

export const fullRange = (timeline: Timeline) => barRange(timeline, 0, timeline.messages.length);

function parseRange(text = ""): Range | undefined {
  const [from = 0, to = 0] = text.split("_").map(toMs);
  return from < to ? { from, to } : undefined;
}

export type TimelineView = ReturnType<typeof useTimelineView>;

/** Returns the visible range and the selected bar from the URL. Without `from`, the range starts now. */
export function useTimelineView() {
  const { params, update, hrefWith } = useParams();
  const { span: spanText = "", from: fromText = "" } = params;
  const span = clamp(PRESETS.get(spanText) ?? (Number.parseInt(spanText, 10) * SECOND || DAY), SPAN_MIN, SPAN_MAX);
  const from = toMs(fromText) || undefined;
  const start = () => from ?? now.peek();
  const noBar = { bar: undefined, bar_queue: undefined };

  function show(range: Range) {
    const seconds = Math.round(clamp(range.to - range.from, SPAN_MIN, SPAN_MAX) / SECOND);
    // The server cannot list the messages of a bar that is more than ten years away.
    const fromMs = Math.min(range.from, now.peek() + SPAN_MAX - DAY - seconds * SECOND);
    // Nothing is scheduled in the past, so a range that reaches it follows the current time instead.
    const from = fromMs > now.peek() ? toTimestamp(fromMs) : undefined;
    update({ ...noBar, from, span: `${seconds}s` });
  }

  return {
    query: { queue: params.queue, from: from ? toTimestamp(from) : undefined, span: `${span}ms` },
    presets: [...PRESETS].map(([label, ms]) => ({
      label,
      href: hrefWith({ ...noBar, from: undefined, span: label }),
      current: !from && ms === span,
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
