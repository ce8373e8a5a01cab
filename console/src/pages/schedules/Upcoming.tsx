import type { DueTime } from "../../api/schema";
import { DAY, SECOND, YEAR } from "../../lib/clock";
import { plural } from "../../lib/format";
import { formatDuration, formatTime, formatWeekday, toMs } from "../../lib/time";
import { Badge, Empty } from "../../ui/feedback";
import { RelativeTime } from "../../ui/time";

/** The number of due times to request, which covers a year of a daily schedule. */
export const LOOKAHEAD = 366;
const FIRST_ROWS = 6;

/** The next due times in the schedule's time zone, and those on both sides of the next DST change. */
export function Upcoming({ times, zone }: { times: DueTime[]; zone?: string | null }) {
  const last = times.at(-1);
  if (!last) return <Empty title="No upcoming firings" />;
  const rows = times.map((time, index) => ({
    ...time,
    shift: time.utc_offset_seconds - (times[index - 1] ?? time).utc_offset_seconds,
  }));
  const change = rows.findIndex(({ shift }) => shift !== 0);
  const resumeAt = Math.max(change - 1, FIRST_ROWS);
  const laterChange = change < 0 && times.length === LOOKAHEAD && zone && nextOffsetChange(zone, toMs(last.at));
  return (
    <ol class="upcoming">
      {rows.slice(0, FIRST_ROWS).map(renderRow)}
      {resumeAt > FIRST_ROWS && <li class="muted small">⋮ {plural(resumeAt - FIRST_ROWS, "more firing")}</li>}
      {rows.slice(resumeAt, change + 1).map(renderRow)}
      {laterChange && (
        <li>
          <Badge tone="warning">Next DST change: {laterChange}</Badge>
        </li>
      )}
    </ol>
  );
}

function renderRow({ at, utc_offset_seconds: offset, shift }: DueTime & { shift: number }) {
  return (
    <li key={at} class="row spread">
      <code>
        {formatWeekday(toMs(at) + offset * SECOND)} {formatTime(at, offset)}
      </code>
      {shift === 0 ? (
        <span class="muted">
          <RelativeTime at={at} />
        </span>
      ) : (
        <Badge tone="warning">
          DST: clocks {shift > 0 ? "forward" : "back"} {formatDuration(Math.abs(shift) * SECOND)}
        </Badge>
      )}
    </li>
  );
}

/**
 * Returns the date on which a zone's offset next changes, according to the browser. The due times of a frequent
 * schedule do not reach that far.
 */
function nextOffsetChange(timeZone: string, from: number): string | undefined {
  try {
    const offsets = new Intl.DateTimeFormat("en", { timeZone, timeZoneName: "longOffset" });
    const offsetAt = (at: number) => offsets.formatToParts(at).find(({ type }) => type === "timeZoneName")?.value;
    const initial = offsetAt(from);
    let at = from;
    for (let step = 7 * DAY; step >= SECOND; step /= 2) {
      while (at < from + YEAR && offsetAt(at + step) === initial) at += step;
    }
    return at < from + YEAR ? new Date(at).toLocaleDateString("en", { timeZone, dateStyle: "long" }) : undefined;
  } catch {
    // The browser does not know the zone.
    return undefined;
  }
}
