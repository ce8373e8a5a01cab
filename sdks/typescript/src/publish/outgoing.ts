// The options and results of publishing, and their protobuf forms.

import { encodeBody } from "../body.js";
import { type EnumName, enumName, enumValue, integer, record, rejectUnknown, text } from "../convert.js";
import { InvalidArgument, QueueFull, Unroutable } from "../errors.js";
import type * as proto from "../generated/dwell/v1/message.js";
import {
  ConflictAction,
  ConflictOutcome,
  OriginalState,
  type PublishCopy,
  type PublishMessage,
  PublishOutcome,
  type PublishResult,
} from "../generated/dwell/v1/messages.js";
import { type Duration, epochMilliseconds, invalid, optionalMilliseconds, toDate } from "../time.js";
import type { CallOptions } from "../transport/transport.js";

/** The identifier of a stored message. It can be saved as JSON and passed to `recall` later. */
export interface Handle {
  namespace: string;
  queue: string;
  sequence: number;
}

/**
 * A calendar that computes a due time, once. It starts from `delay`, `dueAt` or now, counts the working delay if there is
 * one, and moves to the first open instant.
 */
export interface CalendarTiming {
  name: string;
  /** The recipient's IANA time zone, which replaces the calendar's. */
  timeZone?: string;
  /** A delay that counts only the time during which the calendar is open. */
  workingTime?: Duration;
  /** A delay in working days. Cannot be combined with `workingTime`. */
  workingDays?: number;
}

/** The properties and timing of a message. Strings are limited to 255 bytes, and durations to 10 years. */
export interface MessageOptions {
  /** The time until the message is due. Cannot be combined with `dueAt`. Defaults to the queue's `defaultDelay`. */
  delay?: Duration;
  /** The due time. A time in the past makes the message ready immediately. */
  dueAt?: Date;
  /** The calendar that computes the due time. A name alone waits for its next opening. Excludes `maxWait`. */
  calendar?: string | CalendarTiming;
  /** The time for which the message may wait once it is due. */
  ttl?: Duration;
  /** The time at which the message expires, unless it is leased. */
  expiresAt?: Date;
  /** An ID for `recall`, `reschedule`, `history` and `onConflict`. It does not deduplicate by itself. */
  id?: string;
  /** The action to take if a message with the same `id` is waiting. By default, both messages are kept. */
  onConflict?: "keep" | "replace" | "replace_body" | "replace_due_time";
  /** The longest time for which repeated replacements can postpone delivery. Requires `onConflict`. */
  maxWait?: Duration;
  /** Drops the message if the queue has seen this ID within its `dedupeWindow`. */
  dedupeId?: string;
  /** Makes `dedupeId` apply for as long as the message is in the queue, instead of for the window. */
  unique?: boolean;
  /** From 0 (the default) to 255. Higher priorities are delivered first. */
  priority?: number;
  /** The ordering group. Messages in one group are delivered in order, one at a time. */
  group?: string;
  /** The kind of job, by which `Jobs.work` routes. Sets the header `kind`, and encodes even a string as JSON. */
  kind?: string;
  /** At most 256 headers, with a total size of 64 KiB. */
  headers?: Readonly<Record<string, string>>;
  /** Defaults to `application/json` for JSON values, `text/plain` for strings, and nothing for bytes. */
  contentType?: string;
  correlationId?: string;
  replyTo?: string;
}

export interface PublishOptions extends MessageOptions, CallOptions {}

/** The result of a successful publish in one queue. */
export interface Published {
  /** The stored message, or the earlier one if this message was a duplicate or the earlier one was kept. */
  handle: Handle;
  /** True if the message was dropped because of its `dedupeId`. */
  duplicate: boolean;
  /** The state of the original message, if this one is a duplicate. */
  originalState?: EnumName<typeof OriginalState>;
  /** The effect of `onConflict`. `capped` is true if `maxWait` shortened the delay. */
  conflict?: { outcome: EnumName<typeof ConflictOutcome>; dueAt: Date; capped: boolean };
  /** The due time that `calendar` resulted in. A duplicate has that of its original. */
  dueAt?: Date;
}

const EMPTY = Buffer.alloc(0);

export function encodeMessage(
  routingKey: string,
  data: unknown,
  options: MessageOptions,
  exchange = "",
): PublishMessage {
  const { delay, dueAt, ttl, expiresAt, id, onConflict, maxWait, dedupeId, unique, calendar, ...properties } = options;
  const { priority = 0, group, kind, headers, contentType, correlationId, replyTo, ...rest } = properties;
  rejectUnknown(rest);
  if (delay !== undefined && dueAt !== undefined)
    throw new InvalidArgument("`delay` and `dueAt` cannot be used together");
  if (maxWait !== undefined && !onConflict) throw new InvalidArgument("`maxWait` requires `onConflict`");
  const [body, defaultContentType] = encodeBody(data, kind !== undefined);
  return {
    routingKey: text(routingKey, "routingKey"),
    message: {
      body,
      headers: kind === undefined ? encodeHeaders(headers) : { ...encodeHeaders(headers), kind: text(kind, "kind") },
      contentType: text(contentType ?? defaultContentType, "contentType"),
      correlationId: text(correlationId, "correlationId"),
      replyTo: text(replyTo, "replyTo"),
      messageId: text(id, "id"),
      priority: integer(priority, "priority", 0, 255),
      properties: EMPTY,
      headerTypes: {},
    },
    timing: {
      delayMs: optionalMilliseconds(delay, "delay"),
      dueAtMs: epochMilliseconds(dueAt, "dueAt"),
      ttlMs: optionalMilliseconds(ttl, "ttl"),
      expiresAtMs: epochMilliseconds(expiresAt, "expiresAt"),
      fromXDelay: false,
      zeroTtl: false,
      wasHeld: false,
      wasReceived: false,
    },
    calendar: encodeCalendar(calendar),
    onConflict: onConflict && {
      action: enumValue(ConflictAction, onConflict, "onConflict"),
      maxWaitMs: optionalMilliseconds(maxWait, "maxWait") ?? 0n,
    },
    dedupeId: text(dedupeId, "dedupeId"),
    unique: Boolean(unique),
    group: text(group, "group"),
    exchange,
    queue: "",
    mandatory: false,
    independent: false,
    additionalRoutingKeys: [],
    clientAddress: "",
  };
}

export function encodeCalendar(calendar: MessageOptions["calendar"]): proto.CalendarTiming | undefined {
  if (calendar === undefined) return undefined;
  const timing: CalendarTiming = typeof calendar === "string" ? { name: calendar } : { ...calendar };
  const { name, timeZone, workingTime, workingDays = 0, ...rest } = timing;
  rejectUnknown(rest);
  return {
    name: text(name, "calendar.name"),
    timeZone: text(timeZone, "calendar.timeZone"),
    workingTimeMs: optionalMilliseconds(workingTime, "calendar.workingTime") ?? 0n,
    workingDays: integer(workingDays, "calendar.workingDays"),
  };
}

/** Returns the `dueAt` property of a result, which exists only if a calendar has computed it. */
export function decodeDueAt(dueAtMs: bigint): { dueAt?: Date } {
  return dueAtMs ? { dueAt: toDate(dueAtMs) } : {};
}

export function encodeHeaders(headers: MessageOptions["headers"]): Record<string, string> {
  for (const [name, value] of Object.entries(record(headers ?? {}, "headers"))) {
    // The value is not shown, because headers can carry secrets.
    if (typeof value !== "string") throw invalid(`headers.${name}`, "must be of type string", typeof value);
  }
  return { ...headers };
}

export function decodeHandle({ namespace, queue, sequence }: proto.Handle): Handle {
  return { namespace: namespace || "default", queue, sequence: Number(sequence) };
}

/** Returns the result in each queue that the message reached. */
export function decodeResult(result: PublishResult): [Published, ...Published[]] {
  const { outcome, rejectedBy: queue } = result;
  if (outcome === PublishOutcome.REJECTED) {
    throw new QueueFull(result.explanation || `queue \`${queue}\` is full`, { metadata: { queue } });
  }
  const decode = (copy: PublishCopy) => ({ ...decodeCopy(copy), ...decodeDueAt(result.dueAtMs) });
  return [decode(result), ...result.additional.map(decode)];
}

function decodeCopy(copy: PublishCopy): Published {
  const { originalState, conflict } = copy;
  if (!copy.handle) throw new Unroutable("the message was not stored because it matched no queue");
  const handle = decodeHandle(copy.handle);
  // `copy.duplicate` is also set for the client's own retries, which the caller should not see.
  if (originalState) return { handle, duplicate: true, originalState: enumName(OriginalState, originalState) };
  if (conflict) {
    const { outcome, dueAtMs, capped } = conflict;
    const effect = { outcome: enumName(ConflictOutcome, outcome), dueAt: toDate(dueAtMs), capped };
    return { handle, duplicate: false, conflict: effect };
  }
  return { handle, duplicate: false };
}
