// Operations on stored messages.

import type { Context } from "./context.js";
import { type EnumName, enumName, integer } from "./convert.js";
import { OutcomeUnknown } from "./errors.js";
import {
  Disposition,
  HistoryEventKind,
  InventoryService,
  MutationOutcome,
  type MutationResponse,
  type MutationResult,
  type HistoryEvent as ProtoEvent,
  Target,
} from "./generated/dwell/v1/inventory.js";
import { decodeDueAt, decodeHandle, type Handle } from "./publish/outgoing.js";
import { invalid, toDate } from "./time.js";

/** A message `id`, which selects all messages that have it, or one message's handle or an object that contains it. */
export type MessageRef = string | Handle | { handle: Handle };

/**
 * The outcome of a recall, reschedule, expiry or retry. Only `"done"` is a success. For a recall, it also means that no
 * handler ever received the job.
 *
 * - `"leased"`: a consumer holds the message, which is unchanged.
 * - `"held"`: a delayed exchange holds the message, which is unchanged. Repeat the call in its `holdingQueue`,
 *   where `"done"` speaks only of the held messages. Other messages with the ID may have been changed, or have run.
 * - `"revoked"`: the operation ended a lease, or recalled a message that had lost one, so a handler may be running.
 * - `"retry_cancelled"`: the message was recalled while it waited for another attempt, so a handler had received it.
 *   This is also the outcome if a restore may have lost its delivery.
 * - `"failed"`: the job has failed. A recall has removed it, and a reschedule or an expiry has left it unchanged.
 * - `"acknowledged"`, `"recalled"`, `"replaced"`, `"expired"`, `"discarded"`: the message was already removed. For a
 *   retry, `"expired"` and `"replaced"` mean that the job stays where it is.
 * - `"routed"`: the message has left its delayed exchange. Select it by ID in its destination queue.
 * - `"gone"`: the message was removed too long ago to tell why. See `Queue.history`.
 * - `"unknown"`: there is no record of the message. For a retry, it is not a failed job.
 */
export type Outcome = EnumName<typeof MutationOutcome>;

export interface Mutation {
  /** `"done"` if all outcomes are. Otherwise, `"leased"` if any is, then `"held"`, or else the newest other outcome. */
  outcome: Outcome;
  /** The outcome for each message, oldest first. An unknown ID has one entry without a handle. */
  outcomes: { handle?: Handle; outcome: Outcome; holdingQueue?: string }[];
  /** The due time that the `calendar` of a reschedule resulted in. */
  dueAt?: Date;
}

export interface HistoryEvent {
  kind: EnumName<typeof HistoryEventKind>;
  at: Date;
  sequence: number;
  /** The delivery attempt that the event belongs to, or 0. */
  attempt: number;
  dueAt?: Date;
  /** The error that the consumer reported, if any. */
  error: string;
  stackTrace: string;
  worker: string;
  /** The user who recalled, rescheduled, expired, retried or moved the message, or empty. */
  user: string;
  /** What became of the message. After `"retained"` or `"failed"`, it is still in the queue. */
  disposition?: EnumName<typeof Disposition>;
}

/** The recorded events of a message. An empty list proves nothing unless `enabled` and `complete` are true. */
export interface History {
  /** The events, oldest first. */
  events: HistoryEvent[];
  enabled: boolean;
  /** False if events may be missing, for example because they were older than the retention period. */
  complete: boolean;
  /** True if there were more events than fit in the response. */
  truncated: boolean;
}

export function select(context: Context, queue: string, ref: MessageRef): { messageId?: string; sequence?: bigint } {
  if (typeof ref === "string") return { messageId: ref };
  const handle = ref && typeof ref === "object" && "handle" in ref ? ref.handle : ref;
  const { namespace } = context.transport.config;
  // The same sequence number identifies an unrelated message in another namespace.
  if (handle?.namespace !== namespace || handle.queue !== queue) {
    throw invalid("message", `must be an ID, or a handle from queue ${queue} in namespace ${namespace}`, handle);
  }
  return { sequence: BigInt(integer(handle.sequence, "message.sequence", 1, Number.MAX_SAFE_INTEGER)) };
}

/** Applies an operation to every selected message. The server handles at most 1,000 per request. */
export async function mutate(
  context: Context,
  queue: string,
  ref: MessageRef,
  revoke: boolean,
  call: (target: Target) => Promise<MutationResponse>,
): Promise<Mutation> {
  const { messageId, sequence } = select(context, queue, ref);
  const sequences = sequence === undefined ? undefined : { sequences: [sequence] };
  const results: MutationResult[] = [];
  let dueAtMs = 0n;
  for (let hasMore = true; hasMore;) {
    const target = Target.create({ queue, messageId, sequences, revoke, after: results.at(-1)?.handle?.sequence });
    const page = await call(target).catch((cause) => {
      if (results.length === 0) throw cause;
      throw new OutcomeUnknown(`interrupted after ${results.length} messages; call again: ${cause}`, { cause });
    });
    results.push(...page.mutated);
    hasMore = page.hasMore;
    dueAtMs = page.dueAtMs;
  }
  const outcomes = results.map(({ handle, outcome, holdingQueue }) => ({
    handle: handle && decodeHandle(handle),
    outcome: enumName(MutationOutcome, outcome),
    ...(holdingQueue ? { holdingQueue } : {}),
  }));
  const others = outcomes.map(({ outcome }) => outcome).filter((outcome) => outcome !== "done");
  const skipped = (["leased", "held"] as const).find((outcome) => others.includes(outcome));
  return { outcome: skipped ?? others.at(-1) ?? "done", outcomes, ...decodeDueAt(dueAtMs) };
}

export async function history(
  context: Context,
  queue: string,
  ref: MessageRef,
  signal?: AbortSignal,
): Promise<History> {
  const { messageId = "", sequence = 0n } = select(context, queue, ref);
  const request = { queue, messageId, sequence };
  const response = await context.transport.invoke(InventoryService.getHistory, request, "read", { signal });
  const events = response.events.map(decodeEvent);
  return { events, enabled: response.enabled, complete: response.complete, truncated: response.truncated };
}

export function decodeEvent(event: ProtoEvent): HistoryEvent {
  return {
    kind: enumName(HistoryEventKind, event.kind),
    at: toDate(event.atMs),
    sequence: Number(event.sequence),
    attempt: event.attempt,
    dueAt: event.dueAtMs ? toDate(event.dueAtMs) : undefined,
    error: event.error,
    stackTrace: event.stackTrace,
    worker: event.worker,
    user: event.user,
    disposition: event.disposition ? enumName(Disposition, event.disposition) : undefined,
  };
}
