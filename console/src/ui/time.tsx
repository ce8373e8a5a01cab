import { now } from "../lib/clock";
import { formatRelative, formatTime, toMs } from "../lib/time";

/** The distance to a time. An `upcoming` time that has passed since it was loaded is shown as "now". */
export function RelativeTime({ at, upcoming }: { at: string; upcoming?: boolean }) {
  const ms = toMs(at) - now.value;
  return (
    <time dateTime={at} title={formatTime(at)}>
      {formatRelative(upcoming ? Math.max(ms, 0) : ms)}
    </time>
  );
}

export function Time({ at }: { at: string }) {
  return (
    <>
      {formatTime(at)}{" "}
      <span class="muted">
        · <RelativeTime at={at} />
      </span>
    </>
  );
}
