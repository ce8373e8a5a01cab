import { setImmediate as nextTurn } from "node:timers/promises";
import { onAbort } from "../abort.js";
import {
  FailedPrecondition,
  InvalidArgument,
  NotFound,
  OutcomeUnknown,
  ResourceExhausted,
  Unavailable,
} from "../errors.js";
import { MessagesService, type PublishMessage, type PublishResult } from "../generated/dwell/v1/messages.js";
import { injectContext } from "../tracing.js";
import type { PublishFence } from "../transport/fence.js";
import type { Transport } from "../transport/transport.js";
import type { Producers } from "./producers.js";

const BATCH_MESSAGES_MAX = 1000;
const BATCH_BYTES_MAX = 2 ** 20;

interface Entry {
  message: PublishMessage;
  bytes: number;
  deadline: number;
  state: "queued" | "sent" | "aborted";
  resolve(result: PublishResult): void;
  reject(error: unknown): void;
}

/** Returns the approximate memory that a message occupies until it is confirmed. */
export function footprint({ message }: PublishMessage): number {
  let bytes = 512 + (message?.body.length ?? 0);
  for (const [name, value] of Object.entries(message?.headers ?? {})) bytes += name.length + value.length;
  return bytes;
}

/** Batches publishes. One request per destination is in flight, which preserves order and grows batches with load. */
export class Publisher {
  readonly #lanes = new Map<string, { entries: Entry[]; drained: Promise<void> }>();
  #bufferedBytes = 0;

  constructor(
    private readonly transport: Transport,
    private readonly producers: Producers,
    private readonly fence: PublishFence,
  ) {}

  publish(message: PublishMessage, signal?: AbortSignal): Promise<PublishResult> {
    const { timeoutMs, publishBufferBytes } = this.transport.config;
    if (message.message) injectContext(message.message.headers);
    const bytes = footprint(message);
    signal?.throwIfAborted();
    if (this.#bufferedBytes > 0 && this.#bufferedBytes + bytes > publishBufferBytes) {
      throw new ResourceExhausted(
        `unconfirmed publishes exceed \`publishBufferBytes\` (${publishBufferBytes}); ` +
          "await earlier publishes, or use `publishAll`",
      );
    }
    this.#bufferedBytes += bytes;
    let entry: Entry;
    const result = new Promise<PublishResult>((resolve, reject) => {
      entry = { message, bytes, deadline: performance.now() + timeoutMs, state: "queued", resolve, reject };
      // The name of a queue cannot contain a control character.
      this.#lane(message.exchange ? `\n${message.exchange}` : message.routingKey).push(entry);
    });
    if (!signal) return result;
    const abort = () => {
      const cause = signal.reason;
      entry.reject(entry.state === "sent" ? new OutcomeUnknown("the publish was aborted in flight", { cause }) : cause);
      entry.state = "aborted";
    };
    return result.finally(onAbort(signal, abort));
  }

  /** Waits until the messages that are now queued have been confirmed or have failed. */
  async flush(): Promise<void> {
    await Promise.all(Array.from(this.#lanes.values(), (lane) => lane.drained));
  }

  #lane(destination: string): Entry[] {
    let lane = this.#lanes.get(destination);
    if (!lane) {
      const entries: Entry[] = [];
      lane = { entries, drained: this.#drain(destination, entries) };
      this.#lanes.set(destination, lane);
    }
    return lane.entries;
  }

  async #drain(destination: string, entries: Entry[]): Promise<void> {
    // Yielding lets the publishes of this event loop turn join the batch, including those that follow a confirmation.
    for (await nextTurn(); entries.length > 0; await nextTurn()) {
      let count = 0;
      let bytes = 0;
      for (const entry of entries) {
        if (count === BATCH_MESSAGES_MAX || (count > 0 && bytes + entry.bytes > BATCH_BYTES_MAX)) break;
        count++;
        bytes += entry.bytes;
      }
      await this.#send(entries.splice(0, count));
      this.#bufferedBytes -= bytes;
    }
    this.#lanes.delete(destination);
  }

  async #send(entries: Entry[]): Promise<void> {
    if (this.fence.isBlocking) {
      try {
        await this.fence.wait(entries.at(-1)?.deadline ?? 0);
      } catch (error) {
        for (const entry of entries) entry.reject(error);
        return;
      }
    }

    const batch = entries.filter((entry) => entry.state !== "aborted");
    const deadline = batch.at(-1)?.deadline;
    if (deadline === undefined) return;
    for (const entry of batch) entry.state = "sent";
    const messages = batch.map((entry) => entry.message);
    try {
      // Sending without time to wait for the response would turn a certain outcome into an unknown one.
      if (performance.now() >= deadline) throw new Unavailable("the publish timed out behind earlier publishes");
      const { results } = await this.producers.use((producer) =>
        this.transport.invoke(MessagesService.publish, { messages, producer }, "idempotent", {
          deadline,
          isAbandoned: () => batch.every((entry) => entry.state === "aborted"),
        }),
      );
      batch.forEach((entry, index) => {
        const result = results[index];
        if (result) entry.resolve(result);
        else entry.reject(new OutcomeUnknown("the server's response has no result for this message"));
      });
    } catch (error) {
      if (batch.length > 1 && concernsOneMessage(error)) {
        // One invalid message fails the whole request. Bisecting finds it and stores the others.
        await this.#send(batch.slice(0, batch.length >> 1));
        await this.#send(batch.slice(batch.length >> 1));
      } else {
        for (const entry of batch) entry.reject(error);
      }
    }
  }
}

/** Returns whether a batch may have been refused because of only one of its messages. */
function concernsOneMessage(error: unknown): boolean {
  if (error instanceof NotFound) return error.reason === "CALENDAR_NOT_FOUND";
  return error instanceof InvalidArgument || error instanceof FailedPrecondition;
}
