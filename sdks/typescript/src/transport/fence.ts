// The ordering of publishes and mutations after abandoned mutations that may still take effect.

import { onAbort } from "../abort.js";
import { NotFound, PermissionDenied, Unauthenticated, Unavailable } from "../errors.js";
import { type BatchedMutation, type BatchedResult, InventoryService } from "../generated/dwell/v1/inventory.js";
import { ProducerSequence } from "../generated/dwell/v1/messages.js";
import { fromFailure } from "./refusal.js";
import { rejection } from "./status.js";
import type { Transport } from "./transport.js";

/** The API's limit on requests per batch. */
export const BATCH_CALLS_MAX = 256;
const NOT_WITHDRAWN = "the request was not sent, because an earlier mutation could not be withdrawn";

/** The consecutive sequence numbers of one request or batch. */
export interface SequenceRange {
  producerId: string;
  first: bigint;
  count: number;
}

/**
 * The mutations that their callers have given up on, but that may still take effect.
 *
 * An attempt that has failed can still reach the log until its sequence number is used up. A publish first withdraws
 * such numbers, or a delayed recall could remove its message. So does a mutation, which a delayed reschedule could
 * undo. The fence therefore never holds more ranges than there were requests in flight.
 */
export class PublishFence {
  readonly #batches = new Set<Promise<void>>();
  readonly #unsettled: SequenceRange[] = [];
  /** The end of the last caller's turn. Callers take turns, so that one withdraws for all. */
  #withdrawing: Promise<unknown> = Promise.resolve();

  constructor(private readonly transport: Transport) {}

  /** Whether a publish has to wait. */
  get isBlocking(): boolean {
    return this.#batches.size > 0 || this.hasUnsettled;
  }

  /** Whether a mutation has to call `withdraw` first. */
  get hasUnsettled(): boolean {
    return this.#unsettled.length > 0;
  }

  /**
   * Makes later publishes wait for a batch that carries an aborted call. Its numbers cannot be withdrawn while it is in
   * flight, because other calls still need them.
   */
  addBatch(batch: Promise<void>): void {
    if (this.#batches.has(batch)) return;
    this.#batches.add(batch);
    void batch.then(() => this.#batches.delete(batch));
  }

  /** Remembers the numbers of a request that has ended, but may still take effect. */
  addUnsettled(numbers: SequenceRange): void {
    this.#unsettled.push(numbers);
  }

  /**
   * Waits until the mutations added so far cannot take effect. `deadline` is a `performance.now()` value.
   *
   * Throws `Unavailable`, or a rejection that also applies to the publish. The numbers then stay for the next one.
   */
  async wait(deadline: number, signal?: AbortSignal): Promise<void> {
    await within(Promise.all(this.#batches), deadline, signal);
    await this.withdraw(deadline, signal);
  }

  /** Withdraws the unsettled numbers. Throws like `wait`. */
  async withdraw(deadline: number, signal?: AbortSignal): Promise<void> {
    const turn = this.#withdrawing.then(() => this.#withdrawAll(deadline, signal));
    this.#withdrawing = Promise.allSettled([turn]);
    await within(turn, deadline, signal);
  }

  async #withdrawAll(deadline: number, signal?: AbortSignal): Promise<void> {
    try {
      // Ranges that are added meanwhile must not hold up this caller.
      let left = this.#unsettled.length;
      while (left > 0) left -= await this.#withdrawOldest(deadline, signal);
    } catch (cause) {
      if (cause instanceof Unauthenticated || cause instanceof PermissionDenied || cause instanceof NotFound)
        throw cause;
      throw new Unavailable(`${NOT_WITHDRAWN}: ${cause instanceof Error ? cause.message : cause}`, { cause });
    }
  }

  /** Withdraws the ranges that fit in one batch, and returns their count. */
  async #withdrawOldest(deadline: number, signal?: AbortSignal): Promise<number> {
    if (performance.now() >= deadline) throw new Unavailable("the timeout has passed");
    const ranges: SequenceRange[] = [];
    let room = BATCH_CALLS_MAX;
    for (const numbers of this.#unsettled) {
      if (numbers.count > room) break;
      room -= numbers.count;
      ranges.push(numbers);
    }

    const batch = { mutations: withdrawal(ranges) };
    const options = { deadline, signal };
    const { results } = await this.transport.invoke(InventoryService.mutateBatch, batch, "idempotent", options);
    checkPermitted(results);
    this.#unsettled.splice(0, ranges.length);
    return ranges.length;
  }
}

/** Returns the request that only uses up a sequence number. */
export function withdrawn(producer: ProducerSequence): BatchedMutation {
  return { recall: { target: undefined, producer } };
}

/** Returns the requests that withdraw `ranges`. */
function withdrawal(ranges: SequenceRange[]): BatchedMutation[] {
  const numbers = ranges.flatMap(({ producerId, first, count }) =>
    Array.from({ length: count }, (_, index) => ({ producerId, sequence: first + BigInt(index) })),
  );
  return numbers.map((number) => withdrawn(ProducerSequence.create(number)));
}

/** Throws if the server has rejected the user. After any other result, the request can no longer take effect. */
function checkPermitted(results: BatchedResult[]): void {
  for (const { refused } of results) {
    const error = refused && rejection(fromFailure(refused));
    if (error instanceof Unauthenticated || error instanceof PermissionDenied) throw error;
  }
}

/** Waits for `work`. Throws `Unavailable` at `deadline`, and the signal's reason if it aborts. */
async function within(work: Promise<unknown>, deadline: number, signal?: AbortSignal): Promise<void> {
  signal?.throwIfAborted();
  const { promise: interrupted, reject } = Promise.withResolvers<never>();
  const expire = () => reject(new Unavailable(`${NOT_WITHDRAWN} in time`));
  const timer = setTimeout(expire, Math.max(deadline - performance.now(), 0));
  const unregister = onAbort(signal, () => reject(signal?.reason));

  try {
    await Promise.race([work, interrupted]);
  } finally {
    clearTimeout(timer);
    unregister();
  }
}
