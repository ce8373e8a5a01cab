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
  // These are arrays, because a long-lived `Set` with constant turnover moves its short-lived entries into V8's old
  // generation. Removal from the middle takes linear time, but is rare and bounded by the prefetch limit.
  readonly #leases: Lease[] = [];
  readonly #waiters: Waiter[] = [];
  readonly #closure = Promise.withResolvers<Error | undefined>();
  /** Resolves when the inbox closes, with the error that closed it, if any. */
  readonly whenClosed = this.#closure.promise;
  #validUntil = 0;
  #error: Error | undefined;

  constructor(private readonly onChange: () => void) {}

  /** The number of waiting callers, minus the number of buffered deliveries. */
  get shortfall(): number {
    return this.#waiters.length - this.#leases.length;
  }

  /** Returns the next delivery, or undefined after `timeoutMs` or once the inbox is closed. */
  take(timeoutMs?: number, signal?: AbortSignal): Promise<Lease | undefined> {
    if (signal?.aborted) return Promise.reject(signal.reason);
    if (this.closed) return this.#error ? Promise.reject(this.#error) : Promise.resolve(undefined);
    return new Promise((resolve, reject) => {
      const finish = () => {
        clearTimeout(timer);
        unregister();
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
      const withdraw = () => remove(this.#waiters, waiter);
      const expire = () => {
        withdraw();
        waiter.resolve(undefined);
      };
      const timer = timeoutMs === undefined ? undefined : setTimeout(expire, timeoutMs);
      const unregister = onAbort(signal, () => {
        withdraw();
        waiter.reject(signal?.reason);
      });
      this.#waiters.push(waiter);
      this.#dispatch();
      this.onChange();
    });
  }

  /** Buffers a delivery. Waiting callers receive it at the next `validate`. */
  add(lease: Lease): void {
    this.#leases.push(lease);
  }

  remove(lease: Lease): void {
    remove(this.#leases, lease);
  }

  /** Removes and returns the buffered deliveries, except for the oldest `keep`. */
  drain(keep = 0): Lease[] {
    return this.#leases.splice(keep);
  }

  /** Removes and returns the deliveries that no caller is waiting for. */
  drainSurplus(): Lease[] {
    return this.drain(this.#waiters.length);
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
    this.#closure.resolve(error);
    for (const waiter of this.#waiters.splice(0)) {
      if (error) waiter.reject(error);
      else waiter.resolve(undefined);
    }
  }

  #dispatch(): void {
    if (performance.now() >= this.#validUntil) return;
    while (this.#waiters.length > 0) {
      const lease = this.#leases.shift();
      if (!lease) return;
      if (lease.token > this.started) this.started = lease.token;
      this.#waiters.shift()?.resolve(lease);
    }
  }
}

function remove<T>(items: T[], item: T): void {
  const index = items.indexOf(item);
  if (index >= 0) items.splice(index, 1);
}
