import { integer, rejectUnknown } from "../convert.js";
import type { Publisher } from "../publish/publisher.js";
import { type Duration, milliseconds, timerDelay } from "../time.js";
import type { CallOptions } from "../transport/transport.js";
import { Message } from "./message.js";
import type { Subscription, SubscriptionOptions } from "./subscription.js";

export interface ConsumeOptions {
  /** The maximum number of unsettled messages, from 1 to 10,000. Defaults to 32. */
  prefetch?: number;
  /** The time for which leases outlast a broken connection, from 100 ms to 24 hours. Defaults to 30 seconds. */
  sessionTimeout?: Duration;
  /** Prefetches even if the queue has a work timeout, a rate limit or a concurrency limit. */
  alwaysPrefetch?: boolean;
  /** Stops deliveries gracefully. Messages that are being processed can still be settled. */
  signal?: AbortSignal;
}

export function subscriptionOptions(options: Omit<ConsumeOptions, "signal">, forWorker: boolean): SubscriptionOptions {
  const { prefetch = 32, sessionTimeout = 0, alwaysPrefetch = false, ...rest } = options;
  rejectUnknown(rest);
  return {
    prefetch: integer(prefetch, "prefetch", 1, 10_000),
    sessionTimeoutMs: Number(milliseconds(sessionTimeout, "sessionTimeout")) || 30_000,
    alwaysPrefetch,
    waitForCluster: forWorker,
  };
}

/** The shortest wait for an on-demand delivery, which takes a round trip and a commit. */
const DEMAND_WAIT_MIN_MS = 250;

/**
 * A stream of messages for `for await`. Leaving the loop closes the consumer.
 *
 * The consumer reconnects indefinitely and keeps its leases. A permanent error, such as `NotFound`, ends the loop with
 * that error. Each message occupies a prefetch slot until it is settled.
 */
export class Consumer<T = unknown> implements AsyncIterable<Message<T>>, AsyncDisposable {
  readonly #subscription: Subscription;
  readonly #publisher: Publisher;

  /** @internal */
  constructor(subscription: Subscription, publisher: Publisher) {
    this.#publisher = publisher;
    this.#subscription = subscription;
  }

  /** Returns the next message, or undefined after `timeout` or once the consumer has stopped. */
  async next(options: CallOptions & { timeout?: Duration } = {}): Promise<Message<T> | undefined> {
    const { timeout, signal, ...rest } = options;
    rejectUnknown(rest);
    const { inbox, flow } = this.#subscription;
    const minimumMs = flow.onDemand ? DEMAND_WAIT_MIN_MS : 0;
    const timeoutMs = timeout === undefined ? undefined : Math.max(timerDelay(timeout, "timeout"), minimumMs);
    const lease = await inbox.take(timeoutMs, signal);
    return lease && new Message(lease, this.#publisher);
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<Message<T>, void> {
    try {
      for (let message = await this.next(); message; message = await this.next()) yield message;
    } finally {
      await this.close();
    }
  }

  /**
   * Waits for pending settlements, and requeues all other messages without counting an attempt. Reconnects if necessary.
   * Throws `OutcomeUnknown` if messages may still be leased after the client's timeout.
   */
  close(): Promise<void> {
    return this.#subscription.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}
