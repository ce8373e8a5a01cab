import { api, read, write } from "./client";
import { ApiError } from "./errors";
import type { BulkMove, BulkReschedule, BulkRetry, Progress, Selection } from "./schema";
import { STREAMED, updates } from "./stream";

/** Without a queue, an operation applies to its handles, or else to all queues. */
export type BulkOperation = { queue?: string } & (
  | { kind: "recall"; body: Selection }
  | { kind: "reschedule"; body: BulkReschedule }
  | { kind: "retry"; body: BulkRetry }
  | { kind: "move"; body: BulkMove }
);

type OnProgress = (progress: Progress) => void;

function start({ queue, kind, body }: BulkOperation, dry_run: boolean, signal: AbortSignal) {
  const request = { body: { ...body, dry_run }, signal, ...STREAMED };
  if (queue === undefined) return api.POST(`/api/v1/bulk/${kind}`, request);
  return api.POST(`/api/v1/queues/{queue}/bulk/${kind}`, { ...request, params: { path: { queue } } });
}

/** Counts the messages that an operation would affect. */
export async function countBulk(operation: BulkOperation, signal: AbortSignal, onProgress: OnProgress) {
  for await (const progress of updates<Progress>(await read(start(operation, true, signal)))) {
    if (progress.done) return progress;
    if (progress.error) break;
    onProgress(progress);
  }
  throw new ApiError("unavailable", "the count was interrupted");
}

/** Runs an operation, and resolves only if the server confirms that it has finished. */
export async function runBulk(operation: BulkOperation, signal: AbortSignal, onProgress: OnProgress) {
  let reason = "the operation was interrupted";
  for await (const progress of updates<Progress>(await write(start(operation, false, signal)))) {
    onProgress(progress);
    if (progress.done) return;
    reason = progress.error?.detail ?? reason;
  }
  throw new ApiError("outcome_unknown", `${reason}. More messages may have been changed than are shown`);
}
