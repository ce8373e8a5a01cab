import { api, read, write } from "./client";
import { ApiError } from "./errors";
import type { BulkReschedule, Progress, Redrive, Selection } from "./schema";

export type BulkOperation = { queue: string } & (
  | { kind: "recall"; body: Selection }
  | { kind: "reschedule"; body: BulkReschedule }
  | { kind: "redrive"; body: Redrive }
);

/** Counts the messages that an operation would affect. */
export function countBulk({ queue, kind, body }: BulkOperation): Promise<Progress> {
  const request = { params: { path: { queue } }, body: { ...body, dry_run: true } };
  return read(api.POST(`/api/v1/queues/{queue}/bulk/${kind}`, request));
}

/** Runs an operation, and resolves only if the server confirms that it is complete. */
export async function runBulk(operation: BulkOperation, signal: AbortSignal, onProgress: (progress: Progress) => void) {
  const { queue, kind, body } = operation;
  const request = { params: { path: { queue } }, body, signal, headers: { Accept: "application/x-ndjson" } };
  const stream = await write(api.POST(`/api/v1/queues/{queue}/bulk/${kind}`, { ...request, parseAs: "stream" }));
  let reason = "the operation was interrupted";
  for await (const line of stream ? completeLines(stream) : []) {
    const progress: Progress = JSON.parse(line);
    onProgress(progress);
    if (progress.done) return;
    reason = progress.error?.detail ?? reason;
  }
  throw new ApiError("outcome_unknown", `${reason}. More messages may have been changed than are shown`);
}

/** Yields the lines that arrive in full before a stream ends or fails. */
async function* completeLines(stream: ReadableStream<BufferSource>) {
  const reader = stream.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  while (true) {
    const chunk = await reader.read().catch(() => null);
    if (!chunk || chunk.done) return;
    const lines = (rest + chunk.value).split("\n");
    rest = lines.pop() ?? "";
    yield* lines;
  }
}
