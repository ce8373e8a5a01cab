import { randomUUID } from "node:crypto";
import { ProducerSequence } from "../generated/dwell/v1/messages.js";

/** Servers forget a producer after 24 idle hours. */
const IDLE_MAX_MS = 12 * 3_600_000;
const POOL_SIZE_MAX = 64;

/** A pool of producer IDs, whose sequence numbers make retries idempotent. Each ID serves one request at a time. */
export class Producers {
  readonly #idle: { producer: ProducerSequence; since: number }[] = [];

  /** Runs `call` with the next sequence number. A call that uses further numbers leaves the last one in its argument. */
  async use<T>(call: (producer: ProducerSequence) => Promise<T>, isUsedUp = (_result: T) => true): Promise<T> {
    const idle = this.#idle.pop();
    const producer =
      idle && Date.now() - idle.since < IDLE_MAX_MS
        ? { ...idle.producer, sequence: idle.producer.sequence + 1n }
        : ProducerSequence.create({ producerId: randomUUID(), sequence: 1n });
    // A failed call may or may not have used its sequence number, so its producer does not return to the pool.
    const result = await call(producer);
    if (isUsedUp(result) && this.#idle.length < POOL_SIZE_MAX) this.#idle.push({ producer, since: Date.now() });
    return result;
  }
}
