import { computed } from "@preact/signals";
import { DAY, HOUR, MINUTE, SECOND, YEAR } from "./clock";
import { timeZone } from "./preferences";

/** An RFC 3339 timestamp, or milliseconds since the Unix epoch. */
export type Instant = string | number;

const UNITS = [
  [YEAR, "y"],
  [DAY, "d"],
  [HOUR, "h"],
  [MINUTE, "m"],
  [SECOND, "s"],
] as const;

export const toMs = (at: Instant) => new Date(at).getTime();
export const toTimestamp = (at: Instant) => new Date(at).toISOString();

/** Formats a duration with its two largest units, such as `3h 20m`. */
export function formatDuration(ms: number): string {
  let rest = Math.max(ms, 0);
  const parts = UNITS.filter(([size]) => size <= ms)
    .slice(0, 2)
    .flatMap(([size, unit]) => {
      const count = Math.floor(rest / size);
      rest %= size;
      return count ? [`${count}${unit}`] : [];
    });
  return parts.join(" ") || "0s";
}

export function formatRelative(ms: number): string {
  if (Math.abs(ms) < SECOND) return "now";
  return ms > 0 ? `in ${formatDuration(ms)}` : `${formatDuration(-ms)} ago`;
}

export function formatOffset(seconds: number): string {
  if (seconds === 0) return "UTC";
  return `UTC${seconds < 0 ? "-" : "+"}${toTimestamp(Math.abs(seconds) * SECOND).slice(11, 16)}`;
}

const offsets = computed(() => new Intl.DateTimeFormat("en", { timeZone: timeZone.value, timeZoneName: "longOffset" }));

/** Returns the UTC offset of the user's chosen time zone. */
function offsetMsAt(ms: number): number {
  const [, sign, hours = 0, minutes = 0] = offsets.value.format(ms).match(/GMT(.)(\d+):(\d+)/) ?? [];
  return (sign === "+" ? 1 : -1) * (Number(hours) * HOUR + Number(minutes) * MINUTE);
}

/** Converts a local time as `Date` does: a repeated time is the earlier one, and a skipped time moves forward. */
function fromWallClock(wallMs: number): number {
  const [before, after] = [wallMs - offsetMsAt(wallMs - DAY), wallMs - offsetMsAt(wallMs + DAY)];
  return [before, after].find((ms) => ms + offsetMsAt(ms) === wallMs) ?? before;
}

/** Returns the start of the date that is `days` after that of `ms`, in the user's chosen time zone. */
export const startOfDay = (ms: number, days: number) =>
  fromWallClock((Math.floor((ms + offsetMsAt(ms)) / DAY) + days) * DAY);

/** Formats a time with its UTC offset, which defaults to that of the user's chosen time zone. */
export function formatTime(at: Instant, offsetSeconds?: number): string {
  if (Number.isNaN(toMs(at))) return String(at);
  const offset = offsetSeconds ?? offsetMsAt(toMs(at)) / SECOND;
  const wallClock = toTimestamp(toMs(at) + offset * SECOND)
    .replace("T", " ")
    .replace(/\..*/, "");
  return `${wallClock} ${formatOffset(offset)}`;
}

/** Formats the day of the week that an instant has in UTC, such as `Mon`. */
export const formatWeekday = new Intl.DateTimeFormat("en", { weekday: "short", timeZone: "UTC" }).format;

/** Returns the value for a `datetime-local` input in the user's chosen time zone. */
export const toTimeInput = (at: Instant) => formatTime(at).split(" ", 2).join("T");

/** Converts the value of a `datetime-local` input in the user's chosen time zone. */
export function parseTimeInput(value: string): string {
  return toTimestamp(fromWallClock(toMs(`${value}Z`)));
}
