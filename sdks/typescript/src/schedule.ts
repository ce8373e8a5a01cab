import type { Context } from "./context.js";
import { enumValue, integer, text } from "./convert.js";
import { InvalidArgument } from "./errors.js";
import {
  Misfire,
  Overlap,
  Firing as ProtoFiring,
  Schedule as ProtoSchedule,
  ScheduleDefinition,
  SchedulesService,
  WhenClosed,
} from "./generated/dwell/v1/schedules.js";
import { encodeMessage, type MessageOptions } from "./publish/outgoing.js";
import { decodeFiring, decodeScheduleInfo, type Firing, type ScheduleInfo } from "./schedule-info.js";
import { type Duration, epochMilliseconds, milliseconds, optionalMilliseconds, toDate } from "./time.js";
import type { CallOptions } from "./transport/transport.js";

/** The due times of a schedule: a cron expression or a fixed interval. */
export type Recurrence =
  | {
      /** Five fields, six with seconds first, or a macro such as `@daily`. */
      cron: string;
      /** An IANA time zone, such as `Europe/Vienna`. Defaults to UTC. */
      timeZone?: string;
      every?: never;
    }
  | {
      /** The interval, from 100 ms to 10 years. It is counted from `startAt`, or else from the declaration. */
      every: Duration;
      cron?: never;
      timeZone?: never;
    };

export interface ScheduleOptions
  extends CallOptions,
    Omit<MessageOptions, "calendar" | "dueAt" | "expiresAt" | "onConflict" | "maxWait"> {
  /** The queue to publish to. */
  to: string;
  /** The content of each message, encoded as in `Queue.publish`. At most 64 KiB, including headers. */
  data: unknown;
  /** The version of this definition, 0 by default. Raise it whenever it changes. A lower one changes nothing. */
  version?: number;
  /** Pauses the schedule if this call creates or updates it. A declaration never resumes it. */
  paused?: boolean;
  /** The earliest due time. */
  startAt?: Date;
  /** The time before which the last firing is due. */
  endAt?: Date;
  /** The maximum random delay of each firing, at most 24 hours. */
  jitter?: Duration;
  /** The policy for due times that were missed during an outage. Defaults to `"once"`. */
  misfire?: "skip" | "once" | "all";
  /** With `misfire: "all"`, the maximum number of firings to catch up on, from 1 to 1,000. */
  misfiresMax?: number;
  /** The policy for a due time at which the previous message is unfinished. Defaults to `"allow"`. */
  overlap?: "allow" | "skip";
  /** The number of firings after which the schedule finishes. */
  firingsMax?: number;
  /** The calendar that skips or moves due times, in its own time zone. */
  calendar?: string;
  /**
   * The policy for a due time at which `calendar` is closed. The default, `"skip"`, considers the calendar's hours. The
   * others skip or move a due time whose date is not a working day.
   */
  whenClosed?: "skip" | "skip_day" | "next_day" | "previous_day";
}

export interface DeclaredSchedule {
  /** The server's interpretation of the definition, in English. */
  description: string;
  /** Up to three upcoming due times. */
  nextDue: Date[];
}

/** A handle to a schedule, which publishes a message at recurring times. It runs on the server. */
export class Schedule {
  readonly name: string;
  readonly #context: Context;

  /** @internal */
  constructor(context: Context, name: string) {
    this.#context = context;
    this.name = name;
  }

  /**
   * Creates the schedule, or updates it if `version` is higher than the schedule's, and logs any warnings. Throws
   * `AlreadyExists` if the schedule has the same version and another definition.
   */
  async declare(options: Recurrence & ScheduleOptions): Promise<DeclaredSchedule> {
    const { cron, timeZone, every, to, data, version = 0, paused = false, signal, ...rest } = options;
    const { calendar, whenClosed, ...policies } = rest;
    const { startAt, endAt, jitter = 0, misfire, misfiresMax = 0, overlap, firingsMax = 0, ...message } = policies;
    if ((cron === undefined) === (every === undefined))
      throw new InvalidArgument("set exactly one of `cron` and `every`");
    if (timeZone !== undefined && cron === undefined) throw new InvalidArgument("`timeZone` requires `cron`");
    const everyMs = optionalMilliseconds(every, "every");
    const definition = ScheduleDefinition.create({
      cron: cron === undefined ? undefined : { expression: text(cron, "cron"), timeZone: text(timeZone, "timeZone") },
      interval: everyMs === undefined ? undefined : { everyMs },
      startAtMs: epochMilliseconds(startAt, "startAt"),
      endAtMs: epochMilliseconds(endAt, "endAt"),
      jitterMs: milliseconds(jitter, "jitter"),
      misfire: enumValue(Misfire, misfire, "misfire"),
      misfiresMax: integer(misfiresMax, "misfiresMax"),
      overlap: enumValue(Overlap, overlap, "overlap"),
      firingsMax: integer(firingsMax, "firingsMax"),
      calendar: text(calendar, "calendar"),
      whenClosed: enumValue(WhenClosed, whenClosed, "whenClosed"),
      message: encodeMessage(text(to, "to"), data, message),
    });
    const { transport } = this.#context;
    const request = { schedule: this.name, definition, version: integer(version, "version"), paused };
    const response = await transport.invoke(SchedulesService.declareSchedule, request, "create", { signal });
    const { description, warnings, nextDue } = response;
    for (const warning of warnings) transport.config.logger.warn(`dwell: schedule \`${this.name}\`: ${warning}`);
    return { description, nextDue: nextDue.map((due) => toDate(due.atMs)) };
  }

  /** Returns the schedule's definition, status and recent firings. Throws `NotFound` if it does not exist. */
  async describe({ signal }: CallOptions = {}): Promise<ScheduleInfo> {
    const { transport } = this.#context;
    const request = { schedule: this.name, nextMax: 0 };
    const { schedule, history } = await transport.invoke(SchedulesService.describeSchedule, request, "read", {
      signal,
    });
    return { ...decodeScheduleInfo(ProtoSchedule.create(schedule)), history: history.map(decodeFiring) };
  }

  /** Fires the schedule now. Throws `OutcomeUnknown` if the response is lost, because a retry could fire twice. */
  async trigger({ signal }: CallOptions = {}): Promise<Firing> {
    const request = { schedule: this.name };
    const response = await this.#context.transport.invoke(SchedulesService.triggerSchedule, request, "once", {
      signal,
    });
    return decodeFiring(ProtoFiring.create(response.firing));
  }

  /** Stops the schedule from firing. Throws `NotFound` if the schedule does not exist. */
  async pause({ signal }: CallOptions = {}): Promise<void> {
    const request = { schedule: this.name };
    await this.#context.transport.invoke(SchedulesService.pauseSchedule, request, "idempotent", { signal });
  }

  /** Continues from the next due time. Throws `NotFound` if the schedule does not exist. */
  async resume({ signal }: CallOptions = {}): Promise<void> {
    const request = { schedule: this.name };
    await this.#context.transport.invoke(SchedulesService.resumeSchedule, request, "idempotent", { signal });
  }

  /** Deletes the schedule, but not the messages that it has published. Throws `NotFound` if it does not exist. */
  async delete({ signal }: CallOptions = {}): Promise<void> {
    const request = { schedule: this.name };
    await this.#context.transport.invoke(SchedulesService.deleteSchedule, request, "delete", { signal });
  }
}
