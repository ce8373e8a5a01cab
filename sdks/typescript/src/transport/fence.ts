// The ordering of publishes after aborted mutations that may still take effect.

import { onAbort } from "../abort.js";
import { Unavailable } from "../errors.js";

/**
 * The unanswered batches that carry or withdraw an aborted call.
 *
 * An attempt that has failed can still reach the log. Only the answer to a batch shows that its sequence numbers are
 * used up. Publishes wait for that, or an aborted recall could remove a message that its caller publishes next.
 */
export class PublishFence {
  readonly #batches = new Set<Promise<void>>();

  /** Whether a publish has to wait. */
  get isBlocking(): boolean {
    return this.#batches.size > 0;
  }

  /** Makes later publishes wait until `batch` resolves. */
  add(batch: Promise<void>): void {
    if (this.#batches.has(batch)) return;
    this.#batches.add(batch);
    void batch.then(() => this.#batches.delete(batch));
  }

  /** Waits for the batches added so far. Throws `Unavailable` at `deadline`, a `performance.now()` value. */
  async wait(deadline: number, signal?: AbortSignal): Promise<void> {
    signal?.throwIfAborted();
    let timer: NodeJS.Timeout | undefined;
    let unregister: (() => void) | undefined;
    const interrupted = new Promise<never>((_, reject) => {
      const expire = () => reject(new Unavailable("the publish timed out behind an aborted recall or reschedule"));
      timer = setTimeout(expire, Math.max(deadline - performance.now(), 0));
      unregister = onAbort(signal, () => reject(signal?.reason));
    });

    try {
      await Promise.race([Promise.all(this.#batches), interrupted]);
    } finally {
      clearTimeout(timer);
      unregister?.();
    }
  }
}
