import { OutcomeUnknown, ResourceExhausted } from "../errors.js";
import type { ConsumeRequest, Settled } from "../generated/dwell/v1/messages.js";
import { fromFailure } from "../transport/refusal.js";
import { rejection, TransientFailure } from "../transport/status.js";
import type { Lease, Settlement } from "./lease.js";

/** A request on a consumer stream, without the fields that all requests share. */
export type StreamRequest = Omit<ConsumeRequest, "consumer" | "started">;

interface Pending {
  lease: Lease;
  settlement: Settlement;
  queuedAt: number;
  /** True if the request was sent on a stream that broke before the response arrived. */
  maybeApplied: boolean;
  resolve(): void;
  reject(error: Error): void;
}

/** A consumer's unconfirmed acks and nacks. Their number is bounded by the number of leases. */
export class Settlements {
  #unsent: Pending[] = [];
  readonly #sent = new Map<bigint, Pending[]>();
  #lastRequestId = 0n;

  constructor(private readonly release: (lease: Lease) => void) {}

  get empty(): boolean {
    return this.#unsent.length === 0 && this.#sent.size === 0;
  }

  add(lease: Lease, settlement: Settlement): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#unsent.push({ lease, settlement, queuedAt: performance.now(), maybeApplied: false, resolve, reject });
    });
  }

  /** Returns requests for all unsent settlements, and marks them as sent. Acks share one request, as do requeues. */
  takeRequests(): StreamRequest[] {
    const groups = new Map<Settlement, Pending[]>();
    for (const pending of this.#unsent.splice(0)) {
      const group = groups.get(pending.settlement);
      if (group) group.push(pending);
      else groups.set(pending.settlement, [pending]);
    }
    const requests: StreamRequest[] = [];
    for (const [settlement, group] of groups) {
      while (group.length > 0) {
        const batch = group.splice(0, 10_000);
        const requestId = ++this.#lastRequestId;
        const leases = batch.map((pending) => pending.lease);
        this.#sent.set(requestId, batch);
        if (settlement === "ack") requests.push({ ack: { requestId, leases } });
        else requests.push({ nack: { ...settlement, requestId, leases } });
      }
    }
    return requests;
  }

  /** Completes a request. Throws `TransientFailure` if it must be resent on a new stream. */
  onSettled({ requestId, lost, refused }: Settled): void {
    const error = refused && rejection(fromFailure(refused));
    if (refused && (!error || error instanceof ResourceExhausted)) {
      throw new TransientFailure(refused.message, "unknown");
    }
    const lostTokens = new Map(lost.map(({ sequence, token }) => [sequence, token]));
    for (const pending of this.#sent.get(requestId) ?? []) {
      const { lease, maybeApplied } = pending;
      if (error && !maybeApplied) {
        // The lease is intact, so the application can settle it with valid arguments.
        lease.settling = false;
        pending.reject(error);
        continue;
      }
      this.release(lease);
      if (error || lostTokens.get(lease.sequence) === lease.token) pending.reject(lease.lostError(maybeApplied));
      else pending.resolve();
    }
    this.#sent.delete(requestId);
  }

  /** Queues the requests of a broken stream to be sent again. */
  onDisconnect(): void {
    const sent = [...this.#sent.values()].flat();
    for (const pending of sent) pending.maybeApplied = true;
    this.#unsent = [...sent, ...this.#unsent];
    this.#sent.clear();
  }

  /** Releases callers that have waited for `timeoutMs`. Their requests are still sent after a reconnect. */
  timeOut(timeoutMs: number): void {
    for (const pending of this.#unsent) {
      if (performance.now() - pending.queuedAt < timeoutMs) continue;
      pending.queuedAt = Number.POSITIVE_INFINITY;
      pending.reject(new OutcomeUnknown(`no response within ${timeoutMs} ms; the consumer is still reconnecting`));
    }
  }

  /** Fails all settlements, after the consumer has ended with `error`. */
  fail(error: Error): void {
    this.onDisconnect();
    for (const { lease, maybeApplied, reject } of this.#unsent.splice(0)) {
      reject(maybeApplied ? lease.lostError(true) : error);
    }
  }
}
