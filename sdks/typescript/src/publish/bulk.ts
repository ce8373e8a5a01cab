import { onAbort } from "../abort.js";
import { DwellError } from "../errors.js";
import type { PublishMessage } from "../generated/dwell/v1/messages.js";
import type { Published } from "./outgoing.js";
import { footprint } from "./publisher.js";

/** Enough for one batch in flight and a full one behind it. */
const WINDOW_BYTES = 2 * 2 ** 20;

/** An error that stopped `publishAll`. Some messages may have been stored. `cause` is the first failure. */
export class PublishAllError extends DwellError {
  constructor(
    /** The outcome of each submitted message, in order. Messages beyond the end of this list were not sent. */
    readonly results: PromiseSettledResult<Published>[],
    cause: unknown,
  ) {
    const stored = results.filter((result) => result.status === "fulfilled").length;
    super(`\`publishAll\` stopped with ${stored} messages confirmed; see \`results\`: ${cause}`, { cause });
  }
}

/** Publishes messages in order, and reads from `source` only as fast as the server confirms them. */
export async function publishAll<T>(
  source: Iterable<T> | AsyncIterable<T>,
  encode: (item: T) => PublishMessage,
  publish: (message: PublishMessage) => Promise<Published>,
  bufferBytes: number,
  signal?: AbortSignal,
): Promise<Published[]> {
  const results: PromiseSettledResult<Published>[] = [];
  const window: { bytes: number; settled: Promise<void> }[] = [];
  const failures: unknown[] = [];
  let windowBytes = 0;
  let count = 0;
  const read = async (fail: (reason: unknown) => void) => {
    signal?.throwIfAborted();
    for await (const item of source) {
      const message = encode(item);
      const bytes = footprint(message);
      // Half of the buffer is left for a batch that is being confirmed and for other callers.
      while (window[0] && windowBytes + bytes > Math.min(WINDOW_BYTES, bufferBytes / 2)) {
        await window[0].settled;
        windowBytes -= window.shift()?.bytes ?? 0;
      }
      if (failures.length > 0) break;
      const index = count++;
      const settled = publish(message).then(
        (value) => {
          results[index] = { status: "fulfilled", value };
        },
        (reason) => {
          results[index] = { status: "rejected", reason };
          fail(reason);
        },
      );
      window.push({ bytes, settled });
      windowBytes += bytes;
    }
  };
  // A failure or an abort must not wait for an idle source to yield its next item.
  let unregister = () => {};
  await new Promise<void>((stop) => {
    const fail = (reason: unknown) => {
      failures.push(reason);
      stop();
    };
    unregister = onAbort(signal, () => fail(signal?.reason));
    read(fail).then(stop, fail);
  });
  unregister();
  await Promise.all(window.map((entry) => entry.settled));
  if (failures.length > 0) throw new PublishAllError(results, failures[0]);
  return results.flatMap((result) => (result.status === "fulfilled" ? [result.value] : []));
}
