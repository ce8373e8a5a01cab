import { onAbort } from "./abort.js";
import { type ConsumeOptions, Consumer, subscriptionOptions } from "./consume/consumer.js";
import type { Handler } from "./consume/handler.js";
import { Message } from "./consume/message.js";
import { type ReceiveOptions, receive } from "./consume/receive.js";
import { Worker, type WorkerOptions } from "./consume/worker.js";
import { MessageContent } from "./content.js";
import type { Context } from "./context.js";
import { integer, record, rejectUnknown, text } from "./convert.js";
import { type ErrorGroupOptions, type ErrorGroups, errorGroups, type JobHistory, jobHistory } from "./failures.js";
import { Due, InventoryService } from "./generated/dwell/v1/inventory.js";
import type { PublishMessage } from "./generated/dwell/v1/messages.js";
import { Queue as ProtoQueue, QueuesService } from "./generated/dwell/v1/queues.js";
import { type History, history, type MessageRef, type Mutation, mutate } from "./inventory.js";
import { type DueTime, type MatchingOptions, mutateMatching, newTime, type Progress } from "./matching.js";
import { publishAll } from "./publish/bulk.js";
import {
  decodeResult,
  encodeMessage,
  type MessageOptions,
  type Published,
  type PublishOptions,
} from "./publish/outgoing.js";
import { decodeQueueInfo, type QueueInfo } from "./queue-info.js";
import { type SearchOptions, type SearchResult, search } from "./search.js";
import { encodeSettings, type QueueSettings } from "./settings.js";
import { type BrowseOptions, browse, get, type StoredMessage } from "./stored.js";
import { type Duration, milliseconds, timerDelay } from "./time.js";
import type { CallOptions } from "./transport/transport.js";

export interface DeclareOptions extends QueueSettings, CallOptions {
  /**
   * The version of these settings, 0 by default. Raise it whenever they change. A declaration with a lower version than
   * the queue's succeeds and changes nothing, so old and new releases of a service can run together.
   */
  version?: number;
}

export interface RequestOptions extends Omit<PublishOptions, "replyTo" | "correlationId"> {
  /** The time to wait for the reply once the request is stored, and the default `ttl`. Defaults to 10 seconds. */
  timeout?: Duration;
}

export interface MoveOptions extends Omit<MatchingOptions, "revoke"> {
  /** The destination queue. */
  toQueue: string;
}

export interface RecallOptions extends CallOptions {
  /** Also applies to a leased message, and aborts its `signal`. The outcome is then `"revoked"`. */
  revoke?: boolean;
}

export type RescheduleOptions = RecallOptions & DueTime;

export interface DeleteOptions extends CallOptions {
  /** Throws `FailedPrecondition` if the queue has messages. */
  ifEmpty?: boolean;
  /** Throws `FailedPrecondition` if the queue has consumers. */
  ifUnused?: boolean;
}

export interface Forecast {
  /** The number of scheduled messages that become due in the period. */
  due: number;
  /** False if `due` is an estimate. */
  exact: boolean;
  /** The number of schedule firings in the period. */
  firings: number;
}

/**
 * A handle to a queue whose messages carry data of type `T`.
 *
 * Methods throw `NotFound` if the queue does not exist. After retrying for the client's timeout, they throw
 * `Unavailable` if the call had no effect, and `OutcomeUnknown` if it may have had one.
 */
export class Queue<T = unknown> {
  readonly name: string;
  readonly namespace: string;
  readonly #context: Context;
  #pushSecret: string | undefined;

  /** @internal */
  constructor(context: Context, name: string) {
    this.#context = context;
    this.name = name;
    this.namespace = context.transport.config.namespace;
  }

  /**
   * The signing secret that the server generated for a `declare` or `update` on this handle, if any. Save it, because
   * it is returned only once. To replace one that was lost, set `push.secret`.
   */
  get pushSecret(): string | undefined {
    return this.#pushSecret;
  }

  /**
   * Creates the queue, or updates it if `version` is higher than the queue's, and logs any warnings. Throws
   * `AlreadyExists` if the queue has the same version and other settings.
   */
  async declare({ version = 0, signal, ...options }: DeclareOptions = {}): Promise<this> {
    const { settings } = encodeSettings(options);
    const request = { queue: this.name, settings, declaredWith: "", version: integer(version, "version") };
    this.#record(await this.#context.transport.invoke(QueuesService.declareQueue, request, "create", { signal }));
    return this;
  }

  /** Changes the given settings and keeps the others. Throws `FailedPrecondition` for an immutable setting. */
  async update({ signal, ...options }: QueueSettings & CallOptions): Promise<void> {
    const request = { queue: this.name, ...encodeSettings(options) };
    this.#record(await this.#context.transport.invoke(QueuesService.updateQueue, request, "idempotent", { signal }));
  }

  /** Deletes the queue, and returns the number of messages that it contained. */
  async delete({ ifEmpty = false, ifUnused = false, signal, ...rest }: DeleteOptions = {}): Promise<number> {
    rejectUnknown(rest);
    const request = { queue: this.name, ifEmpty, ifUnused, ignoreLeased: false };
    const response = await this.#context.transport.invoke(QueuesService.deleteQueue, request, "delete", { signal });
    return Number(response.messages);
  }

  /** Returns the queue's message counts. */
  async describe({ signal }: CallOptions = {}): Promise<QueueInfo> {
    const request = { queue: this.name, renew: false };
    const { queue } = await this.#context.transport.invoke(QueuesService.describeQueue, request, "read", { signal });
    return decodeQueueInfo(ProtoQueue.create(queue));
  }

  /**
   * Stores a message, and resolves once a majority of replicas has it on disk. Bytes are sent unchanged, strings as
   * UTF-8, and other values as JSON. Concurrent publishes are batched in order, and retries never store a second copy.
   *
   * Throws `QueueFull` if the queue rejects the message, and `ResourceExhausted` above `publishBufferBytes`.
   */
  async publish(data: T, options: PublishOptions = {}): Promise<Published> {
    const { signal, ...rest } = record(options, "options");
    return this.#publish(encodeMessage(this.name, data, rest), signal);
  }

  /**
   * Publishes messages in order, and reads from `messages` only as fast as the server confirms them. This is not
   * atomic: after a failure, it stops reading and throws `PublishAllError` with the outcome of each submitted message.
   */
  publishAll(
    messages: Iterable<MessageOptions & { data: T }> | AsyncIterable<MessageOptions & { data: T }>,
    { signal }: CallOptions = {},
  ): Promise<Published[]> {
    const encode = ({ data, ...options }: MessageOptions & { data: T }) => encodeMessage(this.name, data, options);
    const { publishBufferBytes } = this.#context.transport.config;
    return publishAll(messages, encode, (message) => this.#publish(message, signal), publishBufferBytes, signal);
  }

  /**
   * Publishes a request, and returns the reply that its consumer sends with `Message.reply`. Throws `NoReply` after
   * `timeout`. The user needs permission to declare and read queues whose names start with `replies-`.
   */
  async call<Reply = unknown>(data: T, options: RequestOptions = {}): Promise<MessageContent<Reply>> {
    const { timeout = "10s", ttl = timeout, ...rest } = record(options, "options");
    const send = (address: MessageOptions) => this.publish(data, { ...rest, ...address, ttl });
    return new MessageContent(await this.#context.replies.call(send, timerDelay(timeout, "timeout"), rest.signal));
  }

  /** Leases one message, or returns undefined if none is ready within `wait`. `consume` and `work` are faster. */
  async receive(options: ReceiveOptions = {}): Promise<Message<T> | undefined> {
    const lease = await receive(this.#context, this.name, options);
    return lease && new Message(lease, this.#context.publisher);
  }

  /** Opens a consumer, and resolves once it is attached. Its leases need no renewal. */
  async consume({ signal, ...options }: ConsumeOptions = {}): Promise<Consumer<T>> {
    const subscription = this.#context.subscribe(this.name, subscriptionOptions(options, false), signal);
    const unregister = onAbort(signal, () => void subscription.close().catch(() => {}));
    const error = await Promise.race([subscription.attached, subscription.ended]);
    unregister();
    signal?.throwIfAborted();
    if (error) throw error;
    return new Consumer(subscription, this.#context.publisher);
  }

  /**
   * Starts a worker. A message is acknowledged if `handler` returns. If it throws, the message is retried after the
   * queue's backoff, or else after 1 second, doubling up to a minute. `Reject`, `Retry` and `Snooze` override this.
   */
  work(handler: Handler<T>, options: WorkerOptions<T> = {}): Worker<T> {
    return new Worker(this.#context, this.name, handler, options);
  }

  /**
   * Removes messages. Check `outcome`: only `"done"` means that no handler ever received them, and none will.
   * `"retry_cancelled"`, `"failed"` and `"revoked"` mean that a message was removed too late for that.
   *
   * With `forgetHistory`, the history of the jobs is deleted in every queue that they have passed through, even if they
   * have already finished.
   */
  async recall(message: MessageRef, options: RecallOptions & { forgetHistory?: boolean } = {}): Promise<Mutation> {
    const { revoke = false, forgetHistory = false, signal, ...rest } = options;
    rejectUnknown(rest);
    return mutate(this.#context, this.name, message, revoke, (target) =>
      this.#context.mutator.recall({ ...target, forgetHistory }, signal),
    );
  }

  /** Changes the due time of messages, but not of failed jobs. Check `outcome`: only `"done"` is a success. */
  async reschedule(message: MessageRef, options: RescheduleOptions): Promise<Mutation> {
    const { delay, dueAt, calendar, revoke = false, signal, ...rest } = options;
    rejectUnknown(rest);
    const time = newTime(delay, dueAt, calendar);
    return mutate(this.#context, this.name, message, revoke, (target) =>
      this.#context.mutator.reschedule(target, time, signal),
    );
  }

  /**
   * Runs failed jobs again, with all their attempts. Call it on the queue that keeps them. A dead letter returns to the
   * queue that dead-lettered it. Check `outcome`: only `"done"` is a success. Throws `FailedPrecondition` if the job's
   * queue is full, and `NotFound` if that queue no longer exists.
   */
  async retry(message: MessageRef, { signal, ...rest }: CallOptions = {}): Promise<Mutation> {
    rejectUnknown(rest);
    return mutate(this.#context, this.name, message, false, (target) =>
      this.#context.mutator.sendAlone(InventoryService.retry, { target, producer: undefined }, signal),
    );
  }

  /** Expires messages now, which dead-letters or drops them. Check `outcome`: only `"done"` is a success. */
  async expire(message: MessageRef, { revoke = false, signal, ...rest }: RecallOptions = {}): Promise<Mutation> {
    rejectUnknown(rest);
    return mutate(this.#context, this.name, message, revoke, (target) =>
      this.#context.mutator.sendAlone(InventoryService.expireNow, { target, producer: undefined }, signal),
    );
  }

  /**
   * Recalls all matching messages, in batches. Check `complete`, because messages that cannot be changed are skipped.
   * Throws `OutcomeUnknown` if it is interrupted. Completed batches are not rolled back, so call it again for the
   * remaining messages.
   */
  recallMatching(options: MatchingOptions): Promise<Progress> {
    return mutateMatching(this.#context, this.name, InventoryService.recallMatching, {}, options);
  }

  /** Changes the due time of all matching messages. See `recallMatching`. */
  async rescheduleMatching({ delay, dueAt, calendar, ...options }: MatchingOptions & DueTime): Promise<Progress> {
    const time = newTime(delay, dueAt, calendar);
    return mutateMatching(this.#context, this.name, InventoryService.rescheduleMatching, { time }, options);
  }

  /** Expires all matching messages. See `recallMatching`. */
  expireMatching(options: MatchingOptions): Promise<Progress> {
    return mutateMatching(this.#context, this.name, InventoryService.expireMatching, {}, options);
  }

  /** Retries all matching failed jobs, as `retry` does. Other messages do not match. See `recallMatching`. */
  retryMatching(options: Omit<MatchingOptions, "revoke">): Promise<Progress> {
    return mutateMatching(this.#context, this.name, InventoryService.retryMatching, {}, options);
  }

  /** Moves all matching messages to another queue. They keep their due time and deadline. See `recallMatching`. */
  async moveMatching({ toQueue, ...options }: MoveOptions): Promise<Progress> {
    const fields = { toQueue: text(toQueue, "toQueue") };
    return mutateMatching(this.#context, this.name, InventoryService.moveMatching, fields, options);
  }

  /** Returns messages with their bodies, oldest first, without leasing them. Throws `NotFound` if there are none. */
  get(message: MessageRef, { signal }: CallOptions = {}): Promise<StoredMessage<T>[]> {
    return get(this.#context, this.name, message, signal);
  }

  /**
   * Yields matching messages without leasing them: scheduled ones by due time, then ready, leased, retained and failed
   * ones. A message that changes state meanwhile can be missed or appear twice.
   */
  browse(options: BrowseOptions = {}): AsyncGenerator<StoredMessage<T>, void> {
    return browse(this.#context, this.name, options);
  }

  /** Returns the recorded events of messages, even if they have left the queue. */
  history(message: MessageRef, { signal }: CallOptions = {}): Promise<History> {
    return history(this.#context, this.name, message, signal);
  }

  /**
   * Returns a job's attempts in every queue that it was dead-lettered or moved through. An ID selects the newest
   * message that has it. Throws `NotFound` if the queue or the ID is unknown.
   */
  jobHistory(message: MessageRef, { signal }: CallOptions = {}): Promise<JobHistory> {
    return jobHistory(this.#context, this.name, message, signal);
  }

  /** Counts the matching messages, and returns the first of them. */
  search(options: SearchOptions<T> = {}): Promise<SearchResult<T>> {
    return search(this.#context, this.name, options);
  }

  /** Groups dead letters, failed messages and retries by their last error, ignoring numbers and IDs. */
  errorGroups(options: ErrorGroupOptions = {}): Promise<ErrorGroups> {
    return errorGroups(this.#context, this.name, options);
  }

  /** Counts the scheduled messages that become due `within` the given time from now. */
  async forecast(within: Duration, { signal }: CallOptions = {}): Promise<Forecast> {
    const request = { queue: this.name, horizonsMs: [milliseconds(within, "within")] };
    const response = await this.#context.transport.invoke(InventoryService.forecast, request, "read", { signal });
    const { messages, exact, firings } = Due.create(response.due[0]);
    return { due: Number(messages), exact, firings: Number(firings) };
  }

  async #publish(message: PublishMessage, signal?: AbortSignal): Promise<Published> {
    return decodeResult(await this.#context.publisher.publish(message, signal))[0];
  }

  #record({ warnings, pushSecret }: { warnings: string[]; pushSecret: string }): void {
    if (pushSecret) this.#pushSecret = pushSecret;
    for (const text of warnings) this.#context.transport.config.logger.warn(`dwell: queue \`${this.name}\`: ${text}`);
  }
}
