const MARGIN_MS = 30;

/**
 * The number of messages to request ahead. All times are `performance.now()` values.
 *
 * The server keeps delivering to a paused process while it has demand, and those messages would all start at once,
 * above the queue's rate limit. The window therefore covers only what arrives in two round trips plus a margin. If that
 * is too little, it grows exponentially.
 */
export class DemandWindow {
  /** The number of deliveries, decayed exponentially over the span. */
  #recent = 0;
  #deliveredAt = 0;
  /** The request that is being timed. */
  #probe: { requestId: bigint; sentAt: number } | undefined;

  constructor(private roundTripMs = 0) {}

  /** The highest demand to keep outstanding. It is rounded up, except for the remains of old deliveries. */
  get size(): number {
    return Math.max(Math.ceil(this.#recent - 0.1), 1);
  }

  get #spanMs(): number {
    return 2 * this.roundTripMs + MARGIN_MS;
  }

  onDeliveries(count: number, now: number): void {
    this.#recent = this.#recent * Math.exp((this.#deliveredAt - now) / this.#spanMs) + count;
    this.#deliveredAt = now;
  }

  /** Starts timing a settlement, which takes a replicated write just as demand does. */
  onSettling(requestId: bigint, now: number): void {
    this.#probe ??= { requestId, sentAt: now };
  }

  /** Updates the round-trip time. The sample is capped, because it may include a pause. */
  onSettled(requestId: bigint, now: number): void {
    if (this.#probe?.requestId !== requestId) return;
    this.roundTripMs = (this.roundTripMs + Math.min(now - this.#probe.sentAt, this.#spanMs)) / 2;
    this.#probe = undefined;
  }
}
