import type { Calendar, DatePeriod, Weekday, WeeklyPeriod } from "../../api/schema";
import { capitalize } from "../../lib/format";
import { Badge } from "../../ui/feedback";

const WEEKDAYS: Weekday[] = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];

export function CalendarStatus({ calendar: { open, warnings } }: { calendar: Calendar }) {
  return (
    <span>
      {open ? <Badge tone="success">Open</Badge> : <Badge>Closed</Badge>}{" "}
      {warnings.length > 0 && <Badge tone="warning">Holidays run out</Badge>}
    </span>
  );
}

/** Formats the periods of one day, such as `09:00–12:00, 13:00–17:00`. */
export function formatPeriods(periods: DatePeriod[]): string {
  const ranges = periods.map(({ start, end }) => `${start}–${end}${end < start ? " the next day" : ""}`);
  return ranges.sort().join(", ") || "Closed";
}

/** Returns the hours of each day of the week, by the name of the day. */
export function weeklyHours(weekly: WeeklyPeriod[]): Record<string, string> {
  const hoursOn = (day: Weekday) => formatPeriods(weekly.filter(({ days }) => days.includes(day)));
  return Object.fromEntries(WEEKDAYS.map((day) => [capitalize(day), hoursOn(day)]));
}
