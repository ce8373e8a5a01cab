import { onAbort } from "../abort.js";
import type { Lease } from "./lease.js";

interface Waiter {
  resolve(lease: Lease | undefined): void;
  reject(error: unknown): void;
}

/** The deliveries that the application has not taken yet, and the callers that are waiting for one. */
export class Inbox {
  /** The token of the newest delivery that the application has taken. */
  started = 0n;
  closed = false;
  // Sets keep insertion order, and allow removing a revoked delivery or a cancelled caller in constant time.
  readonly #leases = new Set<Lease>();
  readonly #waiters = new Set<Waiter>();
  #validUntil = 0;
  #error: Error | undefined;

  constructor(private readonly onChange: () => void) {}

  /** The number of waiting callers, minus the number of buffered deliveries. */
  get shortfall(): number {
    return this.#waiters.size - this.#leases.size;
  }

  /** Returns the next delivery, or undefined after `timeoutMs` or once the inbox is closed. */
  take(timeoutMs?: number, signal?: AbortSignal): Promise<Lease | undefined> {
    if (signal?.aborted) return Promise.reject(signal.reason);
    if (this.closed) return this.#error ? Promise.reject(this.#error) : Promise.resolve(undefined);
    return new Promise((resolve, reject) => {
      const finish = () => {
        clearTimeout(timer);
        unregister();
        this.#waiters.delete(waiter);
        this.onChange();
      };
      const waiter: Waiter = {
        resolve(lease) {
          finish();
          resolve(lease);
        },
        reject(error) {
          finish();
          reject(error);
        },
      };
      const timer = timeoutMs === undefined ? undefined : setTimeout(waiter.resolve, timeoutMs, undefined);
      const unregister = onAbort(signal, () => waiter.reject(signal?.reason));
      this.#waiters.add(waiter);
      this.#dispatch();
      this.onChange();
    });
  }

  /** Buffers a delivery. Waiting callers receive it at the next `validate`. */
  add(lease: Lease): void {
    this.#leases.add(lease);
  }

  remove(lease: Lease): void {
    this.#leases.delete(lease);
  }

  /** Removes and returns the buffered deliveries, except for the oldest `keep`. */
  drain(keep = 0): Lease[] {
    const drained = [...this.#leases].slice(keep);
    for (const lease of drained) this.#leases.delete(lease);
    return drained;
  }

  /** Removes and returns the deliveries that no caller is waiting for. */
  drainSurplus(): Lease[] {
    return this.drain(this.#waiters.size);
  }

  /** Allows deliveries to be taken until the given `performance.now()` value, when the session may have expired. */
  validate(until: number): void {
    this.#validUntil = until;
    this.#dispatch();
  }

  /** Ends all current and future waits, with `error` if there is one. */
  close(error?: Error): void {
    this.closed = true;
    this.#error ??= error;
    for (const waiter of this.#waiters) {
      if (error) waiter.reject(error);
      else waiter.resolve(undefined);
    }
  }

  #dispatch(): void {
    if (performance.now() >= this.#validUntil) return;
    for (const waiter of this.#waiters) {
      const [lease] = this.#leases;
      if (!lease) return;
      this.#leases.delete(lease);
      if (lease.token > this.started) this.started = lease.token;
      waiter.resolve(lease);
    }
  }
}
