import { randomUUID } from "node:crypto";
import { onAbort } from "../abort.js";
import { NoReply, OutcomeUnknown, Unavailable } from "../errors.js";
import type { Delivery } from "../generated/dwell/v1/message.js";
import { DeclareQueueRequest, QueuesService } from "../generated/dwell/v1/queues.js";
import type { Transport } from "../transport/transport.js";
import type { Subscription, SubscriptionOptions } from "./subscription.js";

/** The idle TTL removes the queue if the process dies before it attaches. */
const SETTINGS = { autoDelete: true, idleTtlMs: 3_600_000n, idleDiscards: true };
const CONSUMER = { prefetch: 1000, sessionTimeoutMs: 30_000, alwaysPrefetch: true, waitForCluster: false };

/** A temporary queue that receives all replies for a client. It is declared for the first request. */
export class Replies {
  readonly #waiting = new Map<string, { resolve(reply: Delivery): void; reject(error: unknown): void }>();
  #queue: Promise<string> | undefined;

  constructor(
    private readonly transport: Transport,
    private readonly subscribe: (queue: string, options: SubscriptionOptions) => Subscription,
  ) {}

  /** Publishes a request with `send`, and then waits up to `timeoutMs` for its reply. */
  call(
    send: (address: { replyTo: string; correlationId: string }) => Promise<unknown>,
    timeoutMs: number,
    signal?: AbortSignal,
  ): Promise<Delivery> {
    signal?.throwIfAborted();
    const correlationId = randomUUID();
    let sent = false;
    let timer: NodeJS.Timeout | undefined;
    let unregister = () => {};
    return new Promise<Delivery>((resolve, reject) => {
      this.#waiting.set(correlationId, { resolve, reject });
      unregister = onAbort(signal, () => {
        const cause = signal?.reason;
        reject(sent ? new OutcomeUnknown("the call was aborted, but may still be processed", { cause }) : cause);
      });
      const request = async (replyTo: string) => {
        sent = true;
        await send({ replyTo, correlationId });
        // The reply can overtake the confirmation of the request.
        if (!this.#waiting.has(correlationId)) return;
        timer = setTimeout(() => reject(new NoReply(`no reply within \`timeout\` (${timeoutMs} ms)`)), timeoutMs);
      };
      this.#queue ??= this.#open().catch((error) => {
        this.#queue = undefined;
        throw error;
      });
      this.#queue.then(request).catch(reject);
    }).finally(() => {
      this.#waiting.delete(correlationId);
      clearTimeout(timer);
      unregister();
    });
  }

  async #open(): Promise<string> {
    const queue = `replies-${randomUUID()}`;
    const request = DeclareQueueRequest.create({ queue, settings: SETTINGS });
    await this.transport.invoke(QueuesService.declareQueue, request, "create");
    const subscription = this.subscribe(queue, CONSUMER);
    const error = await Promise.race([subscription.attached, subscription.ended]);
    if (subscription.inbox.closed) throw error ?? new Unavailable("the client is closed");
    void this.#read(subscription);
    return queue;
  }

  async #read({ inbox }: Subscription): Promise<void> {
    let failure = new OutcomeUnknown("the client was closed before a reply arrived");
    try {
      for (let lease = await inbox.take(); lease; lease = await inbox.take()) {
        // A reply that is delivered again finds no caller.
        lease.settle(lease, "ack").catch(() => {});
        this.#waiting.get(lease.delivery.message?.correlationId ?? "")?.resolve(lease.delivery);
      }
    } catch (cause) {
      failure = new NoReply(`the reply queue was lost: ${cause}`, { cause });
    }
    this.#queue = undefined;
    for (const caller of this.#waiting.values()) caller.reject(failure);
  }
}
