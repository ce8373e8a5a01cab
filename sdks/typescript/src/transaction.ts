import type { Lease } from "./consume/lease.js";
import type { Message } from "./consume/message.js";
import type { Context } from "./context.js";
import { record } from "./convert.js";
import { FailedPrecondition } from "./errors.js";
import { Exchange } from "./exchange.js";
import { MessagesService, type PublishMessage } from "./generated/dwell/v1/messages.js";
import { decodeResult, encodeMessage, type MessageOptions, type Published } from "./publish/outgoing.js";
import type { Queue } from "./queue.js";
import { invalid } from "./time.js";
import { injectContext } from "./tracing.js";

/** The operations that `Client.transaction` commits together. */
export class Transaction {
  readonly #context: Context;
  readonly #acks = new Map<string, Set<Lease>>();
  readonly #messages: PublishMessage[] = [];
  #ended = false;

  /** @internal */
  constructor(context: Context) {
    this.#context = context;
  }

  /** Acknowledges a message on commit. The limit is 10,000 messages from 100 queues. */
  ack(message: Message): void {
    const { handle, lease } = message;
    this.#check("message", handle.namespace);
    this.#acks.set(handle.queue, (this.#acks.get(handle.queue) ?? new Set<Lease>()).add(lease));
  }

  /** Publishes a message on commit. The limit is 1,000 messages. */
  publish<T>(to: Queue<T>, data: NoInfer<T>, options?: MessageOptions): void;
  publish<T>(to: Exchange<T>, data: NoInfer<T>, options?: MessageOptions & { routingKey?: string }): void;
  publish<T>(to: Queue<T> | Exchange<T>, data: T, options: MessageOptions & { routingKey?: string } = {}): void {
    this.#check("to", to.namespace);
    const { routingKey = "", ...rest } = record(options, "options");
    const encoded =
      to instanceof Exchange ? encodeMessage(routingKey, data, rest, to.name) : encodeMessage(to.name, data, options);
    if (encoded.message) injectContext(encoded.message.headers);
    this.#messages.push({ ...encoded, mandatory: true });
  }

  /** @internal */
  async run(build: (transaction: Transaction) => unknown, signal?: AbortSignal): Promise<Published[]> {
    try {
      await build(this);
    } finally {
      this.#ended = true;
    }
    return this.#acks.size + this.#messages.length > 0 ? this.#context.track(this.#commit(signal)) : [];
  }

  async #commit(signal?: AbortSignal): Promise<Published[]> {
    const { fence, producers, transport } = this.#context;
    const acks = Array.from(this.#acks, ([queue, leases]) => ({ queue, leases: [...leases] }));
    const request = { acks, messages: this.#messages };
    const deadline = performance.now() + transport.config.timeoutMs;
    if (fence.isBlocking && this.#messages.length > 0) await fence.wait(deadline, signal);
    const { results } = await producers.use((producer) =>
      transport.invoke(MessagesService.transact, { ...request, producer }, "idempotent", { signal, deadline }),
    );
    for (const lease of acks.flatMap(({ leases }) => leases)) {
      lease.settling = true;
      lease.release?.(lease);
    }
    return results.flatMap(decodeResult);
  }

  #check(parameter: string, namespace: string): void {
    if (this.#ended) throw new FailedPrecondition("the transaction has ended; use it only inside its callback");
    const own = this.#context.transport.config.namespace;
    if (namespace !== own) throw invalid(parameter, `must be an object from namespace ${own}`, namespace);
  }
}
