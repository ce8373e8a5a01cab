// Converts between a schedule's definition and the values of its form.

import type { Misfire, NewMessage, Overlap, ScheduleDefinition, WhenClosed } from "../../api/schema";
import { type FormValues, optionalNumber } from "../../lib/forms";

export const RECURRENCES = [
  { kind: "cron", label: "Cron expression", hint: "Minute, hour, day, month, weekday.", hasZone: true },
  { kind: "every", label: "Fixed interval", hint: "Such as 30s, 15m or 6h.", hasZone: false },
  { kind: "every_days", label: "Calendar days", hint: "The number of days between firings.", hasZone: true },
  { kind: "every_months", label: "Calendar months", hint: "The number of months between firings.", hasZone: true },
  { kind: "dates", label: "Dates", hint: "RFC 3339 times, separated by commas.", hasZone: false },
] as const;

export const WHEN_CLOSED: Record<WhenClosed, string> = {
  skip: "Skip if closed at that time",
  skip_day: "Skip if not a working day",
  next_day: "Move to the next working day",
  previous_day: "Move to the previous working day",
};

export function toValues(definition: ScheduleDefinition): FormValues {
  const { kind } = RECURRENCES.find(({ kind }) => definition[kind]) ?? RECURRENCES[0];
  return {
    kind,
    [kind]: String(definition[kind]),
    time_zone: definition.time_zone ?? undefined,
    misfire: definition.misfire ?? "once",
    overlap: definition.overlap ?? "allow",
    calendar: definition.calendar ?? undefined,
    when_closed: definition.when_closed ?? undefined,
  };
}

/** Returns the definition without its message. Fields that the form does not show keep their original values. */
export function toTiming(original: ScheduleDefinition, values: FormValues): ScheduleDefinition {
  return {
    ...original,
    cron: values.cron,
    every: values.every,
    every_days: optionalNumber(values.every_days),
    every_months: optionalNumber(values.every_months),
    dates: values.dates?.split(/[\s,]+/).filter(Boolean),
    time_zone: values.time_zone,
    anchor: values.kind?.startsWith("every") ? original.anchor : undefined,
    misfire: values.misfire as Misfire,
    misfires_max: values.misfire === "all" ? original.misfires_max : undefined,
    overlap: values.overlap as Overlap,
    calendar: values.calendar,
    when_closed: values.calendar ? (values.when_closed as WhenClosed) : undefined,
    message: undefined,
  };
}

export function toMessage({ message }: ScheduleDefinition, values: FormValues): NewMessage {
  const { queue, exchange, routing_key, body = "" } = values;
  // A textarea normalizes line endings, which must not alter a body that the user did not edit.
  const isUnchanged = body === message?.body?.replace(/\r\n?/g, "\n");
  return { ...message, queue, exchange, routing_key, body: isUnchanged ? message?.body : body };
}
