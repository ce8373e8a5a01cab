import { MessageContent } from "../content.js";
import { record } from "../convert.js";
import { InvalidArgument } from "../errors.js";
import { SettleNack } from "../generated/dwell/v1/messages.js";
import { decodeResult, encodeMessage, type PublishOptions } from "../publish/outgoing.js";
import type { Publisher } from "../publish/publisher.js";
import { type Duration, milliseconds, optionalMilliseconds } from "../time.js";
import { withPublisherContext } from "../tracing.js";
import { encodeFailure, type FailureOptions } from "./failure.js";
import { type Lease, REQUEUE, type Settlement } from "./lease.js";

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
 */
export class Message<T = unknown> extends MessageContent<T> {
  readonly #lease: Lease;
  readonly #publisher: Publisher;
  readonly #worker: string;

  /** @internal */
  constructor(lease: Lease, publisher: Publisher, worker = "") {
    super(lease.delivery);
    this.#lease = lease;
    this.#publisher = publisher;
    this.#worker = worker;
  }

  /** @internal */
  get lease(): Lease {
    return this.#lease;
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

  /**
   * Answers a request from `Queue.call`, without settling it. Throws `InvalidArgument` if the message has no `replyTo`,
   * and `NotFound` if the caller's client has closed.
   */
  async reply(data: unknown, options: PublishOptions = {}): Promise<void> {
    const { signal, ...rest } = record(options, "options");
    if (!this.replyTo) throw new InvalidArgument(`cannot reply to ${this.#lease}, because it has no \`replyTo\``);
    const reply = encodeMessage(this.replyTo, data, { correlationId: this.correlationId, ...rest });
    decodeResult(await this.#publisher.publish(reply, signal));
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
