import { decodeBody, parseJson } from "../body.js";
import { type EnumName, enumName, record } from "../convert.js";
import { DeathReason, Handle as ProtoHandle, Message as ProtoMessage } from "../generated/dwell/v1/message.js";
import { SettleNack } from "../generated/dwell/v1/messages.js";
import { decodeHandle, type Handle } from "../publish/outgoing.js";
import { type Duration, milliseconds, optionalMilliseconds, toDate } from "../time.js";
import { withPublisherContext } from "../tracing.js";
import { encodeFailure, type FailureOptions } from "./failure.js";
import { type Lease, REQUEUE, type Settlement } from "./lease.js";

/** An entry in a message's dead-letter history. */
export interface Death {
  queue: string;
  reason: EnumName<typeof DeathReason>;
  /** The error that the consumer reported, if any. */
  error: string;
  stackTrace: string;
  worker: string;
  count: number;
  lastAt: Date;
}

export interface NackOptions extends FailureOptions {
  /** The time until the retry. Defaults to the queue's backoff, or to no delay if it has none. */
  delay?: Duration;
  /** Without `delay` and a queue backoff, waits 1 second, doubling up to a minute. Workers set this. */
  defaultBackoff?: boolean;
}

/**
 * A leased message. Settle it once, with `ack`, `nack`, `reject`, `requeue` or `snooze`.
 *
 * These methods throw `LeaseLost` if the lease has ended, and `OutcomeUnknown` if the response was lost.
 * String properties are empty if the publisher did not set them.
 */
export class Message<T = unknown> {
  readonly handle: Handle;
  readonly id: string;
  readonly body: Buffer;
  readonly headers: Readonly<Record<string, string>>;
  readonly contentType: string;
  readonly correlationId: string;
  readonly replyTo: string;
  readonly priority: number;
  readonly group: string;
  /** The number of this delivery attempt, starting at 1. */
  readonly attempt: number;
  /** The exchange that the message was published to, or an empty string if it was published to the queue. */
  readonly exchange: string;
  /** The routing key. */
  readonly routingKey: string;
  readonly publishedAt: Date;
  readonly dueAt: Date;
  /** The dead-letter history, newest first. */
  readonly deaths: readonly Death[];
  readonly #lease: Lease;
  readonly #worker: string;
  #decoded: { data: unknown } | undefined;

  /** @internal */
  constructor(lease: Lease, worker = "") {
    const { delivery } = lease;
    const content = delivery.message ?? ProtoMessage.create();
    this.#lease = lease;
    this.#worker = worker;
    this.handle = decodeHandle(delivery.handle ?? ProtoHandle.create());
    this.id = content.messageId;
    this.body = content.body;
    this.headers = content.headers;
    this.contentType = content.contentType;
    this.correlationId = content.correlationId;
    this.replyTo = content.replyTo;
    this.priority = content.priority;
    this.group = delivery.group;
    this.attempt = delivery.attempt;
    this.exchange = delivery.exchange;
    this.routingKey = delivery.routingKey;
    this.publishedAt = toDate(delivery.publishedAtMs);
    this.dueAt = toDate(delivery.dueAtMs);
    this.deaths = delivery.deaths.map(({ queue, reason, error, stackTrace, worker, count, lastAtMs }) => ({
      queue,
      reason: enumName(DeathReason, reason),
      error,
      stackTrace,
      worker,
      count: Number(count),
      lastAt: toDate(lastAtMs),
    }));
  }

  /**
   * The decoded body: a string if the content type is `text/*`, and otherwise a JSON value. Use `body` for bytes.
   *
   * Throws `InvalidBody` if the body is not JSON, or is a JSON object or array that claims to be text. The shape of the
   * value is not validated against `T`.
   */
  get data(): Exclude<T, Uint8Array> {
    this.#decoded ??= { data: decodeBody(this.body, this.contentType) };
    return this.#decoded.data as Exclude<T, Uint8Array>;
  }

  /** Returns the body as UTF-8 text, regardless of its content type. */
  text(): string {
    return this.body.toString();
  }

  /** Parses the body as JSON, regardless of its content type. Throws `InvalidBody` if it is not JSON. */
  json(): Exclude<T, Uint8Array> {
    return parseJson(this.body, this.contentType) as Exclude<T, Uint8Array>;
  }

  /**
   * A signal that aborts when the consumer learns that the lease was revoked or lost. Pass it to `fetch` and similar
   * APIs. It never aborts for a message from `Queue.receive`.
   */
  get signal(): AbortSignal {
    return this.#lease.signal;
  }

  /** Runs `callback` in the publisher's OpenTelemetry context. Workers do this automatically. */
  withContext<R>(callback: () => R): R {
    return withPublisherContext(this.headers, callback);
  }

  /** Removes the message from the queue. */
  ack(): Promise<void> {
    return this.#settle("ack");
  }

  /** Counts a failed attempt and retries the message. */
  async nack(options: NackOptions = {}): Promise<void> {
    const { delay, defaultBackoff, ...failure } = record(options, "options");
    const delayMs = optionalMilliseconds(delay, "delay");
    await this.#settle(SettleNack.create({ ...encodeFailure(failure, this.#worker), delayMs, defaultBackoff }));
  }

  /** Fails the message for good; see the settings `failed` and `deadLetter`. */
  async reject(options: FailureOptions = {}): Promise<void> {
    await this.#settle(SettleNack.create({ ...encodeFailure(record(options, "options"), this.#worker), reject: true }));
  }

  /** Returns the message to its position in the queue without counting an attempt. */
  requeue(): Promise<void> {
    return this.#settle(REQUEUE);
  }

  /** Delivers the message again after `delay`, without counting an attempt. */
  async snooze(delay: Duration): Promise<void> {
    await this.#settle({ ...REQUEUE, delayMs: milliseconds(delay, "delay") });
  }

  #settle(settlement: Settlement): Promise<void> {
    const lease = this.#lease;
    if (lease.settling) return Promise.reject(lease.lostError());
    lease.settling = true;
    return lease.settle(lease, settlement);
  }
}
