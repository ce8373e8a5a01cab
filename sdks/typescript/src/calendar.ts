import { type CalendarDefinition, decodeDefinition, encodeDefinition } from "./calendar-definition.js";
import type { Context } from "./context.js";
import { integer, rejectUnknown, text } from "./convert.js";
import * as proto from "./generated/dwell/v1/calendars.js";
import { type Duration, epochMilliseconds, milliseconds, toDate } from "./time.js";
import type { CallOptions } from "./transport/transport.js";

export interface CalendarOptions extends CalendarDefinition, CallOptions {
  /** The version of the declaration. Raise it to change the calendar. A lower version changes nothing. */
  version?: number;
}

/** A calendar's definition and status. Its `lastYearCovered` is 0 if the dates never run out. */
export interface CalendarInfo {
  name: string;
  definition: Required<CalendarDefinition>;
  /** The highest version that the calendar was declared with. */
  version: number;
  /** True if the calendar is open now, in its own time zone. */
  open: boolean;
  /** The time at which an open calendar closes, or a closed one opens, unless that is more than 10 years away. */
  changesAt: Date | undefined;
  /** The first 100 queues that use the calendar, among those that the user may see. */
  queues: string[];
  /** The first 100 schedules that use the calendar, among those that the user may see. */
  schedules: string[];
  /** Problems, such as dates that are about to run out. */
  warnings: string[];
}

export interface CalendarPreviewOptions extends CallOptions {
  /** The number of openings to return, at most 100. Defaults to 1. */
  count?: number;
  /** The time from which the openings and the delay are counted. Defaults to now. */
  startAt?: Date;
  /** The recipient's IANA time zone, which replaces the calendar's. */
  timeZone?: string;
  /** A delay that counts only open time. Cannot be combined with `workingDays`. */
  workingTime?: Duration;
  /** A delay in working days. */
  workingDays?: number;
}

/** An uninterrupted time during which a calendar is open. */
export interface Opening {
  /** The first open instant, or the start of the preview if the calendar is open then. */
  start: Date;
  /** The first closed instant, unless the calendar stays open for more than 10 years. */
  end: Date | undefined;
}

export interface CalendarPreview {
  /** True if the calendar is open at the start. */
  open: boolean;
  openings: Opening[];
  /** The due time of a message that is published at the start. Without a delay, this is the first open instant. */
  dueAt: Date;
  /** The problems of the calendar at the due time. */
  warnings: string[];
}

/** A handle to a calendar, which tells messages, queues and schedules when work may happen. */
export class Calendar {
  readonly name: string;
  readonly #context: Context;

  /** @internal */
  constructor(context: Context, name: string) {
    this.#context = context;
    this.name = name;
  }

  /**
   * Creates the calendar, or updates it if `version` is higher than the calendar's, and logs any warnings. Published
   * messages keep their due times. Throws `AlreadyExists` if the calendar has the same version and another definition.
   */
  async declare({ version = 0, signal, ...options }: CalendarOptions): Promise<this> {
    const { transport } = this.#context;
    const definition = encodeDefinition(options);
    const request = { calendar: this.name, definition, version: integer(version, "version") };
    const { warnings } = await transport.invoke(proto.CalendarsService.declareCalendar, request, "create", { signal });
    for (const warning of warnings) transport.config.logger.warn(`dwell: calendar \`${this.name}\`: ${warning}`);
    return this;
  }

  /** Returns the calendar's definition and status, and what uses it. Throws `NotFound` if it does not exist. */
  async describe({ signal }: CallOptions = {}): Promise<CalendarInfo> {
    const { transport } = this.#context;
    const request = { calendar: this.name };
    const response = await transport.invoke(proto.CalendarsService.getCalendar, request, "read", { signal });

    const { calendar, queues, schedules } = response;
    return { ...decodeCalendarInfo(proto.Calendar.create(calendar)), queues, schedules };
  }

  /** Returns the next openings and the result of a delay. Throws `NotFound` if the calendar does not exist. */
  async preview(options: CalendarPreviewOptions = {}): Promise<CalendarPreview> {
    const { count = 1, startAt, timeZone, workingTime = 0, workingDays = 0, signal, ...rest } = options;
    rejectUnknown(rest);
    const request = proto.PreviewCalendarRequest.create({
      calendar: this.name,
      timeZone: text(timeZone, "timeZone"),
      startAtMs: epochMilliseconds(startAt, "startAt"),
      workingTimeMs: milliseconds(workingTime, "workingTime"),
      workingDays: integer(workingDays, "workingDays"),
      nextMax: integer(count, "count"),
    });

    const { transport } = this.#context;
    const response = await transport.invoke(proto.CalendarsService.previewCalendar, request, "read", { signal });
    const openings = response.openings.map(({ start, end }) => ({
      start: toDate(start?.atMs ?? 0n),
      end: end && toDate(end.atMs),
    }));
    return { open: response.open, openings, dueAt: toDate(response.due?.atMs ?? 0n), warnings: response.warnings };
  }

  /** Deletes the calendar. Throws `NotFound`, or `FailedPrecondition` if a queue or a schedule uses it. */
  async delete({ signal }: CallOptions = {}): Promise<void> {
    const request = { calendar: this.name };
    await this.#context.transport.invoke(proto.CalendarsService.deleteCalendar, request, "delete", { signal });
  }
}

export function decodeCalendarInfo(calendar: proto.Calendar): Omit<CalendarInfo, "queues" | "schedules"> {
  const { name, definition, version, open, changesAtMs, warnings } = calendar;
  return {
    name,
    definition: decodeDefinition(proto.CalendarDefinition.create(definition)),
    version,
    open,
    changesAt: changesAtMs ? toDate(changesAtMs) : undefined,
    warnings,
  };
}
