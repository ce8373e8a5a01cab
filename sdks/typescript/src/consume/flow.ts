import type { StreamRequest } from "./settlements.js";
import { DemandWindow } from "./window.js";

/**
 * The client's view of the deliveries that the server may send.
 *
 * In on-demand mode, the server sends one message per unit of demand. Demand cannot be withdrawn, so a consumer whose
 * callers have all left is paused. Otherwise, it would spend the queue's rate limit on messages that it has to return.
 */
export class Flow {
  onDemand = false;
  paused = false;
  window = new DemandWindow();
  #outstanding = 0;
  #idle = false;

  constructor(private readonly credit: number) {}

  /** Resets the state for a new stream, on which attaching took `roundTripMs`. */
  onAttach(roundTripMs: number): void {
    this.paused = false;
    this.window = new DemandWindow(roundTripMs);
  }

  /** Records the mode that the server reported, which also resets the demand. */
  setMode(onDemand: boolean): void {
    this.onDemand = onDemand;
    this.#outstanding = 0;
    this.#idle = false;
  }

  onDeliveries(count: number): void {
    this.#outstanding = Math.max(this.#outstanding - count, 0);
    if (this.onDemand) this.window.onDeliveries(count, performance.now());
  }

  onIdle(): void {
    this.#idle ||= this.#outstanding > 0;
  }

  /** Returns the requests that make the server send up to `wanted` more messages, and records them as sent. */
  takeRequests(wanted: number, stopping: boolean): StreamRequest[] {
    const requests: StreamRequest[] = [];
    this.#idle &&= wanted <= 0;
    const pause = stopping || this.#idle;
    if (pause !== this.paused) {
      this.paused = pause;
      // A server that does not support pausing applies the credit instead.
      requests.push({ credit: { credit: stopping ? 1 : this.credit, pause, cancel: false, extraCredit: 0 } });
    }
    const count = Math.min(wanted, this.credit, this.window.size) - this.#outstanding;
    if (this.onDemand && !pause && count > 0) {
      this.#outstanding += count;
      requests.push({ demand: { count } });
    }
    return requests;
  }
}
