// The ordering of publishes after aborted calls that are still in flight.

import { onAbort } from "../abort.js";
import { Unavailable } from "../errors.js";

/**
 * The attempts in flight that carry an aborted call.
 *
 * A batch continues for its other calls. Publishes wait for it, or an aborted recall could remove a message that its
 * caller publishes next.
 */
export class PublishFence {
  readonly #attempts = new Set<Promise<void>>();

  /** Whether a publish has to wait. */
  get isBlocking(): boolean {
    return this.#attempts.size > 0;
  }

  /** Makes later publishes wait until `attempt` resolves. */
  add(attempt: Promise<void>): void {
    if (this.#attempts.has(attempt)) return;
    this.#attempts.add(attempt);
    void attempt.then(() => this.#attempts.delete(attempt));
  }

  /** Waits for the attempts added so far. Throws `Unavailable` at `deadline`, a `performance.now()` value. */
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
      await Promise.race([Promise.all(this.#attempts), interrupted]);
    } finally {
      clearTimeout(timer);
      unregister?.();
    }
  }
}
