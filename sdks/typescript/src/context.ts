import { onAbort } from "./abort.js";
import type { Config } from "./config.js";
import { Replies } from "./consume/replies.js";
import { Subscription, type SubscriptionOptions } from "./consume/subscription.js";
import { Mutator } from "./mutator.js";
import { Producers } from "./publish/producers.js";
import { Publisher } from "./publish/publisher.js";
import { PublishFence } from "./transport/fence.js";
import { Transport } from "./transport/transport.js";

/** The state that a client shares with its queue, exchange and schedule handles. */
export class Context {
  readonly transport: Transport;
  readonly producers = new Producers();
  readonly fence: PublishFence;
  readonly publisher: Publisher;
  readonly mutator: Mutator;
  readonly replies: Replies;
  readonly workers = new Set<{ close(): Promise<void> }>();
  readonly #subscriptions = new Set<Subscription>();
  readonly #pending = new Set<Promise<unknown>>();

  constructor(config: Config) {
    this.transport = new Transport(config);
    this.fence = new PublishFence(this.transport);
    this.publisher = new Publisher(this.transport, this.producers, this.fence);
    this.mutator = new Mutator(this.transport, this.producers, this.fence);
    this.replies = new Replies(this.transport, (queue, options) => this.subscribe(queue, options));
  }

  /** Opens a consumer session that stops receiving when `signal` aborts. */
  subscribe(queue: string, options: SubscriptionOptions, signal?: AbortSignal): Subscription {
    signal?.throwIfAborted();
    const subscription = new Subscription(this.transport, queue, options);
    const unregister = onAbort(signal, () => subscription.stop());
    this.#subscriptions.add(subscription);
    void subscription.ended.then(() => {
      unregister();
      this.#subscriptions.delete(subscription);
    });
    return subscription;
  }

  /** Makes `close` wait for `operation`. */
  track<T>(operation: Promise<T>): Promise<T> {
    this.#pending.add(operation);
    return operation.finally(() => this.#pending.delete(operation));
  }

  async close(): Promise<void> {
    // Workers go first, because their handlers may still publish.
    await Promise.all(Array.from(this.workers, (worker) => worker.close()));
    const closing = Array.from(this.#subscriptions, (subscription) => subscription.close());
    await Promise.allSettled([...closing, ...this.#pending, this.publisher.flush()]);
    this.transport.pool.close();
    await Promise.all(closing);
  }
}
