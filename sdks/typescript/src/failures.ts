// Explaining failures: a job's attempts across queues, and groups of similar errors.

import type { Context } from "./context.js";
import { type EnumName, enumName, rejectUnknown, toNumbers } from "./convert.js";
import { Unavailable } from "./errors.js";
import * as proto from "./generated/dwell/v1/inventory.js";
import { DeathReason, MessageState } from "./generated/dwell/v1/message.js";
import { decodeEvent, type HistoryEvent, type MessageRef, select } from "./inventory.js";
import { encodeFilter, type Filter, type Scope, scannedQueue } from "./matching.js";
import { decodeHandle, type Handle } from "./publish/outgoing.js";
import { toDate } from "./time.js";
import type { CallOptions } from "./transport/transport.js";

/** A summary of a message's last failure. */
export interface LastFailure extends Omit<proto.LastFailure, "reason" | "atMs"> {
  /** The reason that the queue gave up, unless the message is being retried. */
  reason?: EnumName<typeof DeathReason>;
  at: Date;
}

/** A job's stay in one queue. */
export interface JobStage {
  /** Unset if the queue was deleted or the user has no permission on it. */
  handle?: Handle;
  /** Unset if the message has left the queue. */
  state?: EnumName<typeof MessageState>;
  /** The recorded events, oldest first. */
  events: HistoryEvent[];
  /** The reason that attempts may be missing. */
  gap?: EnumName<typeof proto.HistoryGap>;
  /** The failure that explains `state`. It is known even without history. */
  lastFailure?: LastFailure;
}

export interface JobHistory {
  /** The job's stays in queues, oldest first. */
  stages: JobStage[];
  /** True if the job has more than 100 stages, 1,000 events or 1 MiB of stack traces. */
  truncated: boolean;
}

/** The messages to group. By default, the server reads all of them. */
export type ErrorGroupOptions = Pick<Filter, "state" | "retrying"> & CallOptions;

/** The messages in one queue that failed in the same way. */
export interface ErrorGroup {
  /** The queue that holds the messages. */
  queue: string;
  /** The start of the error, with `*` in place of numbers and IDs. */
  pattern: string;
  messages: number;
  /** The time of the oldest failure. */
  firstAt: Date;
  /** The newest failure. Its `errorGroup` selects the group's messages in a filter. */
  latest: LastFailure;
  /** The message with the newest failure. */
  latestHandle: Handle;
}

export interface ErrorGroups {
  /** At most 1,000 groups, largest first. */
  groups: ErrorGroup[];
  /** The number of failed messages that were omitted because there are too many groups. */
  ungrouped: number;
  /** The number of queues that were skipped for lack of permission. */
  queuesSkipped: number;
  /** True if the counts may be too low, because messages changed their state or queue. */
  mayBeIncomplete: boolean;
}

export async function jobHistory(
  context: Context,
  queue: string,
  ref: MessageRef,
  signal?: AbortSignal,
): Promise<JobHistory> {
  const request = proto.GetJobHistoryRequest.create({ queue, ...select(context, queue, ref) });
  const response = await context.transport.invoke(proto.InventoryService.getJobHistory, request, "read", { signal });
  const stages = response.stages.map(({ handle, state, events, gap, lastFailure }) => ({
    handle: handle && decodeHandle(handle),
    state: state ? enumName(MessageState, state) : undefined,
    events: events.map(decodeEvent),
    gap: gap ? enumName(proto.HistoryGap, gap) : undefined,
    lastFailure: lastFailure && decodeFailure(lastFailure),
  }));
  return { stages, truncated: response.truncated };
}

export async function errorGroups(
  { transport }: Context,
  scope: Scope,
  { state, retrying, signal, ...rest }: ErrorGroupOptions,
): Promise<ErrorGroups> {
  rejectUnknown(rest);
  const { states } = encodeFilter({ state });
  const request = proto.ListErrorGroupsRequest.create({ queue: scannedQueue(scope), states, retrying });
  let last = proto.ListErrorGroupsResponse.create();
  const onResponse = (response: proto.ListErrorGroupsResponse) => {
    last = response;
  };
  await transport.follow(proto.InventoryService.listErrorGroups, request, "read", onResponse, signal);
  const { done, ungrouped, queuesSkipped, mayBeIncomplete } = last;
  if (!done) throw new Unavailable("the scan was interrupted and can be repeated");
  const groups = last.groups.map(({ queue, pattern, messages, firstAtMs, latest, latestSequence }) => ({
    queue,
    pattern,
    messages: Number(messages),
    firstAt: toDate(firstAtMs),
    latest: decodeFailure(proto.LastFailure.create(latest)),
    latestHandle: { namespace: transport.config.namespace, queue, sequence: Number(latestSequence) },
  }));
  return { groups, ...toNumbers({ ungrouped, queuesSkipped }), mayBeIncomplete };
}

function decodeFailure({ reason, atMs, ...rest }: proto.LastFailure): LastFailure {
  return { ...rest, reason: reason ? enumName(DeathReason, reason) : undefined, at: toDate(atMs) };
}
