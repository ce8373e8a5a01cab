// The hours and dates of a calendar, and their protobuf form.

import { type Choice, enumName, enumValue, integer, record, rejectUnknown, text } from "./convert.js";
import * as proto from "./generated/dwell/v1/calendars.js";
import { invalid } from "./time.js";

/** A day of the week, such as `"monday"`. */
export type Weekday = Choice<typeof proto.Weekday>;

/** A period that starts on the same days of every week. */
export interface WeeklyPeriod {
  days: readonly Weekday[];
  /** The opening time, such as `"09:00"`. */
  start: string;
  /** The closing time, up to `"24:00"`. If it is before `start`, the period ends on the next day. */
  end: string;
}

/** A period within one date. */
export interface DatePeriod {
  /** The opening time, such as `"09:00"`. */
  start: string;
  /** The closing time, after `start` and up to `"24:00"`. */
  end: string;
}

/** The hours of one date, which replace the weekly ones from 00:00 to 24:00. */
export interface DateEntry {
  /** The date, such as `"2027-12-24"`. */
  date: string;
  /** The open periods. A holiday has none. */
  periods?: readonly DatePeriod[];
  /** A label for people, such as the name of the holiday. */
  name?: string;
}

/** The times at which a calendar is open. */
export interface CalendarDefinition {
  /** An IANA time zone, such as `Europe/Vienna`. Defaults to UTC. */
  timeZone?: string;
  /** The periods of a normal week. */
  weekly: readonly WeeklyPeriod[];
  /** The holidays, half days and extra working days. */
  dates?: readonly DateEntry[];
  /** The last year for which `dates` is complete. The calendar has a warning from 90 days before it ends. */
  lastYearCovered?: number;
}

export function encodeDefinition(definition: CalendarDefinition): proto.CalendarDefinition {
  const { timeZone, weekly, dates = [], lastYearCovered = 0, ...rest } = definition;
  rejectUnknown(rest);
  return {
    timeZone: text(timeZone, "timeZone"),
    weekly: encodeEach(weekly, "weekly", encodeWeeklyPeriod),
    dates: encodeEach(dates, "dates", encodeDateEntry),
    lastYearCovered: integer(lastYearCovered, "lastYearCovered"),
  };
}

export function decodeDefinition(definition: proto.CalendarDefinition): Required<CalendarDefinition> {
  const weekly = definition.weekly.map(({ days, start, end }) => ({
    days: days.map((day) => enumName(proto.Weekday, day) as Weekday),
    start,
    end,
  }));
  return { ...definition, weekly };
}

function encodeEach<Item, Encoded>(
  items: readonly Item[],
  parameter: string,
  encode: (item: Item, parameter: string) => Encoded,
): Encoded[] {
  if (!Array.isArray(items)) throw invalid(parameter, "must be an array", items);
  return items.map((item, index) => encode(item, `${parameter}[${index}]`));
}

function encodeWeeklyPeriod(period: WeeklyPeriod, parameter: string): proto.WeeklyPeriod {
  const { days, ...times } = record(period, parameter);
  const numbers = encodeEach(days, `${parameter}.days`, (day, name) => enumValue(proto.Weekday, day, name));
  return { days: numbers, ...encodePeriod(times, parameter) };
}

function encodeDateEntry(entry: DateEntry, parameter: string): proto.DateEntry {
  const { date, periods = [], name, ...rest } = record(entry, parameter);
  rejectUnknown(rest);
  return {
    date: text(date, `${parameter}.date`),
    periods: encodeEach(periods, `${parameter}.periods`, encodePeriod),
    name: text(name, `${parameter}.name`),
  };
}

function encodePeriod(period: DatePeriod, parameter: string): proto.DatePeriod {
  const { start, end, ...rest } = record(period, parameter);
  rejectUnknown(rest);
  return { start: text(start, `${parameter}.start`), end: text(end, `${parameter}.end`) };
}
