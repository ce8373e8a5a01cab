// Bulk operations on the messages that match a filter.

import type { Context } from "./context.js";
import { type Choice, enumValue, integer, rejectUnknown, text, toNumbers } from "./convert.js";
import { InvalidArgument } from "./errors.js";
import * as proto from "./generated/dwell/v1/inventory.js";
import { MessageState } from "./generated/dwell/v1/message.js";
import { type CalendarTiming, decodeDueAt, encodeCalendar, encodeHeaders } from "./publish/outgoing.js";
import { type Duration, epochMilliseconds, invalid, optionalMilliseconds } from "./time.js";
import type { Method } from "./transport/connection.js";
import type { CallOptions } from "./transport/transport.js";

export const ALL_QUEUES = Symbol("all queues");

/** The name of a queue, or all queues that the user may access. */
export type Scope = string | typeof ALL_QUEUES;

/** The conditions that a message must all meet. */
export interface Filter {
  /** A bulk reschedule, expiry or move leaves out retained and failed messages unless this names their state. */
  state?: Choice<typeof MessageState>;
  /** The exact message ID. */
  id?: string;
  /** The text that the message ID must start with. */
  idPrefix?: string;
  /** The headers that the message must have, with exactly these values. */
  headers?: Readonly<Record<string, string>>;
  /** The names of headers that the message must not have. */
  absentHeaders?: readonly string[];
  /** The earliest due time. */
  dueFrom?: Date;
  /** The time before which the message must be due. */
  dueBefore?: Date;
  priorityMin?: number;
  priorityMax?: number;
  /** The `errorGroup` of a stored message. Without `state`, it matches in every state. */
  errorGroup?: string;
  /** Matches only messages that wait for another attempt after a failed one. */
  retrying?: boolean;
}

type NotCount = "done" | "notFound" | "mayBeIncomplete" | "holdingQueues" | "dueAtMs";
type Count = Exclude<keyof proto.MutationProgress, NotCount>;
type Counts = { [Name in keyof Pick<proto.MutationProgress, Count>]: number };

/** The cumulative counts of a bulk operation. They omit the work of an attempt whose responses were all lost. */
export interface Progress extends Counts, Pick<proto.MutationProgress, "mayBeIncomplete" | "holdingQueues"> {
  /** True if the operation has finished, skipped no message or queue, and cannot have missed a match. */
  complete: boolean;
  /** The due time that the `calendar` of a reschedule resulted in. */
  dueAt?: Date;
}

/** The new due time, as either `delay` or `dueAt`, a `calendar`, or both. */
export type DueTime =
  | { delay: Duration; dueAt?: never; calendar?: string | CalendarTiming }
  | { dueAt: Date; delay?: never; calendar?: string | CalendarTiming }
  | { calendar: string | CalendarTiming; delay?: never; dueAt?: never };

export interface MatchingOptions extends Filter, CallOptions {
  /** Selects all messages. Without it, at least one condition is required. */
  all?: boolean;
  /** Only counts the messages. */
  dryRun?: boolean;
  /** Includes leased messages, and aborts their `signal`. */
  revoke?: boolean;
  /** Also deletes the history of the matching jobs. Only a recall supports it. */
  forgetHistory?: boolean;
  /** Called after each batch. */
  onProgress?(progress: Progress): void;
}

export function encodeFilter({ id, idPrefix, errorGroup, retrying = false, ...filter }: Filter): proto.Filter {
  const { state, headers, absentHeaders = [], dueFrom, dueBefore, priorityMin = 0, priorityMax, ...rest } = filter;
  rejectUnknown(rest);
  if (!Array.isArray(absentHeaders)) throw invalid("absentHeaders", "must be an array", absentHeaders);
  return proto.Filter.create({
    states: state === undefined ? [] : [enumValue(MessageState, state, "state")],
    messageId: text(id, "id"),
    messageIdPrefix: text(idPrefix, "idPrefix"),
    errorGroup: errorGroup === undefined ? undefined : text(errorGroup, "errorGroup"),
    retrying,
    headers: encodeHeaders(headers),
    absentHeaders,
    dueFromMs: epochMilliseconds(dueFrom, "dueFrom"),
    dueBeforeMs: epochMilliseconds(dueBefore, "dueBefore"),
    priorityMin: integer(priorityMin, "priorityMin"),
    priorityMax: priorityMax === undefined ? undefined : integer(priorityMax, "priorityMax"),
  });
}

/** Returns the `queue` field of a scan, in which the server takes an empty name to mean all queues. */
export function scannedQueue(scope: Scope): string {
  if (scope === "") throw new InvalidArgument("the queue name must not be empty");
  return scope === ALL_QUEUES ? "" : scope;
}

/** Runs a bulk operation, whose request has `fields` in addition to the selection. */
export async function mutateMatching<Fields>(
  context: Context,
  scope: Scope,
  method: Method<NoInfer<Fields> & proto.RecallMatchingRequest, proto.MutationProgress>,
  fields: Fields,
  options: MatchingOptions,
): Promise<Progress> {
  const { all = false, dryRun = false, revoke = false, forgetHistory = false, onProgress, signal, ...filter } = options;
  if (!all && Object.values(filter).every((condition) => condition === undefined)) {
    const alternative = scope === ALL_QUEUES ? "" : ", or `all`";
    throw new InvalidArgument(`set a condition such as \`headers\`${alternative}`, { reason: "INVALID_FIELD" });
  }
  const queues = scope === ALL_QUEUES ? { allQueues: true } : { queue: scope };
  const selection = { ...queues, filter: encodeFilter(filter), all, revoke, dryRun, forgetHistory };
  const request = { ...fields, ...proto.RecallMatchingRequest.create({ selection }) };
  let progress = decodeProgress(proto.MutationProgress.create());
  const onResponse = (response: proto.MutationProgress) => {
    progress = decodeProgress(response);
    onProgress?.(progress);
  };
  await context.transport.follow(method, request, dryRun ? "read" : "idempotent", onResponse, signal);
  return progress;
}

function decodeProgress(response: proto.MutationProgress): Progress {
  const { done, notFound: _, mayBeIncomplete, holdingQueues, dueAtMs, ...counts } = response;
  const complete = done && !counts.skipped && !counts.queuesDenied && !mayBeIncomplete;
  return { complete, ...toNumbers(counts), holdingQueues, mayBeIncomplete, ...decodeDueAt(dueAtMs) };
}

export function newTime(delay?: Duration, dueAt?: Date, calendar?: string | CalendarTiming): proto.NewTime {
  if (delay !== undefined && dueAt !== undefined) throw new InvalidArgument("set exactly one of `delay` and `dueAt`");
  if (delay === undefined && dueAt === undefined && calendar === undefined) {
    throw new InvalidArgument("set exactly one of `delay` and `dueAt`, or a `calendar`");
  }
  return {
    delayMs: optionalMilliseconds(delay, "delay"),
    dueAtMs: epochMilliseconds(dueAt, "dueAt"),
    calendar: encodeCalendar(calendar),
  };
}
