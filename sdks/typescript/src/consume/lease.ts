import { LeaseLost, OutcomeUnknown } from "../errors.js";
import type { Delivery } from "../generated/dwell/v1/message.js";
import { SettleNack } from "../generated/dwell/v1/messages.js";

/** An acknowledgement, or the fields of a nack request. */
export type Settlement = "ack" | Omit<SettleNack, "requestId" | "leases">;

export const REQUEUE = SettleNack.create({ skipAttemptCount: true });

/** The client's hold on one delivery. */
export class Lease {
  readonly sequence: bigint;
  readonly token: bigint;
  /** The reason that the lease ended without a settlement. */
  lost: Error | undefined;
  /** True once a settlement has been requested. */
  settling = false;
  #controller: AbortController | undefined;

  constructor(
    readonly delivery: Delivery,
    readonly settle: (lease: Lease, settlement: Settlement) => Promise<void>,
    /** Makes the consumer forget a lease that a transaction has acknowledged. */
    readonly release?: (lease: Lease) => void,
  ) {
    this.sequence = delivery.handle?.sequence ?? 0n;
    this.token = delivery.token;
  }

  /** A signal that aborts when the lease is lost. It is created lazily, because most handlers never use it. */
  get signal(): AbortSignal {
    this.#controller ??= new AbortController();
    if (this.lost) this.#controller.abort(this.lost);
    return this.#controller.signal;
  }

  /** Names the message for logs and errors. */
  toString(): string {
    const id = this.delivery.message?.messageId;
    return id ? `message ${JSON.stringify(id)} (sequence ${this.sequence})` : `message ${this.sequence}`;
  }

  lose(reason: Error): void {
    this.lost ??= reason;
    this.#controller?.abort(this.lost);
  }

  /** Returns the error for a settlement that found the lease gone, possibly because of its own earlier attempt. */
  lostError(maybeApplied = false): Error {
    return maybeApplied
      ? new OutcomeUnknown(`${this} may or may not have been settled, because the response was lost`)
      : new LeaseLost(`the lease of ${this} expired, was revoked or was already settled`);
  }
}
