// Long polling for single messages, whose leases are settled with unary calls.

import { onAbort } from "../abort.js";
import type { Context } from "../context.js";
import { rejectUnknown } from "../convert.js";
import { MessagesService } from "../generated/dwell/v1/messages.js";
import { type Duration, milliseconds } from "../time.js";
import type { CallOptions, Transport } from "../transport/transport.js";
import { Lease, REQUEUE, type Settlement } from "./lease.js";

export interface ReceiveOptions extends CallOptions {
  /** The time to wait for a message. Defaults to 0. */
  wait?: Duration;
  /** The time until the message is redelivered unless it is settled, at most 24 hours. Defaults to the queue's. */
  leaseTimeout?: Duration;
}

const POLL_MAX_MS = 60_000;
/** The length of a poll that can be aborted. Cancelling the call instead could lose a delivery that is in transit. */
const ABORTABLE_POLL_MAX_MS = 1000;

export async function receive(context: Context, queue: string, options: ReceiveOptions): Promise<Lease | undefined> {
  const { wait = 0, leaseTimeout = 0, signal, ...rest } = options;
  rejectUnknown(rest);
  const deadline = performance.now() + Number(milliseconds(wait, "wait"));
  const leaseTimeoutMs = milliseconds(leaseTimeout, "leaseTimeout");
  const settle = (lease: Lease, settlement: Settlement) =>
    context.track(settleUnary(context.transport, queue, lease, settlement));
  const poll = async () => {
    const leftMs = Math.max(Math.ceil(deadline - performance.now()), 0);
    const waitMs = Math.min(leftMs, signal ? ABORTABLE_POLL_MAX_MS : POLL_MAX_MS);
    const request = { queue, messagesMax: 1, waitMs: BigInt(waitMs), leaseTimeoutMs };
    const limits = { waitMs, isAbandoned: () => signal?.aborted };
    const { deliveries } = await context.transport.invoke(MessagesService.receive, request, "read", limits);
    return deliveries[0] && new Lease(deliveries[0], settle);
  };
  do {
    signal?.throwIfAborted();
    const polled = poll();
    const lease = await new Promise<Lease | undefined>((resolve, reject) => {
      const abort = () => {
        reject(signal?.reason);
        // If the requeue fails, the message returns when its lease expires.
        context.track(polled.then((late) => late && settle(late, REQUEUE))).catch(() => {});
      };
      const unregister = onAbort(signal, abort);
      polled.then(
        (lease) => {
          unregister();
          resolve(lease);
        },
        (error) => {
          unregister();
          reject(error);
        },
      );
    });
    if (lease) return lease;
  } while (performance.now() < deadline);
  return undefined;
}

async function settleUnary(transport: Transport, queue: string, lease: Lease, settlement: Settlement): Promise<void> {
  let maybeApplied = false;
  const request = { queue, leases: [lease] };
  const options = {
    onUncertain() {
      maybeApplied = true;
    },
  };
  const call =
    settlement === "ack"
      ? transport.invoke(MessagesService.ack, request, "delete", options)
      : transport.invoke(MessagesService.nack, { ...settlement, ...request }, "delete", options);
  const { lost } = await call.catch((error) => {
    // A call that certainly had no effect can be repeated.
    lease.settling = maybeApplied;
    throw error;
  });
  if (lost.length > 0) throw lease.lostError(maybeApplied);
}
