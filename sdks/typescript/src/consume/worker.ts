import { EventEmitter } from "node:events";
import type { Context } from "../context.js";
import { integer, text } from "../convert.js";
import { LeaseLost } from "../errors.js";
import { type Duration, milliseconds, timerDelay } from "../time.js";
import { type ConsumeOptions, subscriptionOptions } from "./consumer.js";
import { logText, Reject, workerName } from "./failure.js";
import { type Handler, type Middleware, withMiddleware } from "./handler.js";
import { type Lease, REQUEUE } from "./lease.js";
import { Message } from "./message.js";
import type { Subscription } from "./subscription.js";

/** Thrown by a handler to count a failed attempt and retry after a delay, by default the queue's backoff. */
export class Retry extends Error {
  override name = "Retry";

  constructor(
    readonly after?: Duration,
    options?: { cause?: unknown },
  ) {
    super("the handler requested a retry", options);
    if (after !== undefined) milliseconds(after, "after");
  }
}

/** Thrown by a handler to run again after a delay, without counting an attempt. */
export class Snooze extends Error {
  override name = "Snooze";

  constructor(readonly after: Duration) {
    super("the handler requested a snooze");
    milliseconds(after, "after");
  }
}

export interface WorkerOptions<T = unknown> extends ConsumeOptions {
  /** Functions that wrap the handler, outermost first. */
  middleware?: readonly Middleware<T>[];
  /** The name that is stored with each failure, truncated to 255 bytes. Defaults to `host:pid`. */
  name?: string;
  /** The maximum number of handlers that run at a time, from 1 (the default) to 10,000. */
  concurrency?: number;
  /** The maximum number of unsettled messages, from `concurrency` to 10,000. Defaults to twice that, and at least 16. */
  prefetch?: number;
  /**
   * The time for which a shutdown waits for running handlers, by default unlimited. After it, their signals abort and
   * their messages are requeued without counting an attempt, even if the handlers keep running.
   */
  shutdownTimeout?: Duration;
}

export interface WorkerEvents<T> {
  /** The handler returned, and the server confirmed the acknowledgement. */
  completed: [message: Message<T>];
  /** The handler threw something other than `Snooze`. Without a listener, unexpected errors are logged. */
  failed: [message: Message<T>, error: unknown];
}

/** Runs a handler for each message of a queue. It waits for the cluster at startup, and reconnects indefinitely. */
export class Worker<T = unknown> extends EventEmitter<WorkerEvents<T>> implements AsyncDisposable {
  /** Resolves when the worker has shut down. Rejects if a permanent error, such as `NotFound`, stopped it. */
  readonly done: Promise<void>;
  readonly name: string;
  /** The name of the queue that the worker consumes. */
  readonly queue: string;
  readonly #context: Context;
  readonly #handler: Handler<T>;
  readonly #subscription: Subscription;
  /** The lease that each slot's handler is processing. */
  readonly #running: (Lease | undefined)[] = [];
  /** The number of handled messages whose outcome is still being reported. */
  #reporting = 0;
  #onReported = () => {};
  /** Resolves when a shutdown stops waiting for running handlers. */
  readonly #giveUp = Promise.withResolvers<void>();

  /** @internal */
  constructor(context: Context, queue: string, handler: Handler<T>, options: WorkerOptions<T>) {
    super();
    const { name = workerName(), middleware = [], shutdownTimeout, ...limits } = options;
    const { concurrency = 1, prefetch = Math.min(Math.max(2 * concurrency, 16), 10_000), signal, ...rest } = limits;
    integer(prefetch, "prefetch", integer(concurrency, "concurrency", 1, 10_000), 10_000);
    this.name = text(name, "name");
    const shutdownMs = shutdownTimeout === undefined ? undefined : timerDelay(shutdownTimeout, "shutdownTimeout");
    this.#context = context;
    this.queue = queue;
    this.#handler = withMiddleware(handler, middleware);
    const subscription = { ...subscriptionOptions({ prefetch, ...rest }, true), worker: this.name };
    this.#subscription = context.subscribe(queue, subscription, signal);
    this.done = this.#run(concurrency, shutdownMs);
    context.workers.add(this);
    this.done
      .catch((error) => this.#log("error", `the worker has stopped: ${error}`))
      .finally(() => context.workers.delete(this));
  }

  /**
   * Waits for running handlers for up to `shutdownTimeout`, and requeues the other messages without counting an
   * attempt. Never throws; see `done`. A handler must not await this method, because it would wait for itself.
   */
  async close(): Promise<void> {
    this.#subscription.stop();
    await Promise.allSettled([this.done]);
  }

  /**
   * Like `close`, but gives up running handlers after at most `timeoutMs`. Returns false if that time ran out.
   *
   * @internal
   */
  async closeWithin(timeoutMs: number): Promise<boolean> {
    let inTime = true;
    const timer = setTimeout(() => {
      inTime = false;
      this.#giveUp.resolve();
    }, timeoutMs);
    await this.close();
    clearTimeout(timer);
    return inTime;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #run(concurrency: number, shutdownMs: number | undefined): Promise<void> {
    // Each idle slot waits in the inbox, which makes the on-demand mode request one message per free handler.
    const slots = Array.from({ length: concurrency }, (_, slot) => this.#runSlot(slot));
    const failures: unknown[] = [];
    const finished = Promise.all(slots.map((slot) => slot.catch((error) => failures.push(error))));
    const stoppedBy = await Promise.race([this.#subscription.inbox.whenClosed, finished.then(() => undefined)]);
    if (stoppedBy) failures.push(stoppedBy);
    const timer = shutdownMs === undefined ? undefined : setTimeout(this.#giveUp.resolve, shutdownMs);
    await Promise.race([finished, this.#giveUp.promise]);
    clearTimeout(timer);
    for (const lease of this.#running) if (lease) this.#abandon(lease);
    if (this.#reporting > 0) {
      await new Promise<void>((resolve) => {
        this.#onReported = resolve;
      });
    }
    await this.#subscription.close();
    if (failures.length > 0) throw failures[0];
  }

  #abandon(lease: Lease): void {
    this.#log("warn", `the handler of ${lease} did not finish in time for the shutdown`);
    // `abandoned` tells the server that the handler may still run. If this fails, closing requeues the message.
    if (!lease.settling) lease.settle(lease, { ...REQUEUE, abandoned: 1 }).catch(() => {});
    lease.lose(new LeaseLost(`the worker gave up ${lease} to shut down`));
  }

  async #runSlot(slot: number): Promise<void> {
    const { inbox } = this.#subscription;
    for (let lease = await inbox.take(); lease; lease = await inbox.take()) {
      if (lease.lost) continue;
      const message = new Message<T>(lease, this.#context.publisher, this.name);
      let failure: { error: unknown } | undefined;
      this.#running[slot] = lease;
      try {
        await message.withContext(() => this.#handler(message));
      } catch (error) {
        failure = { error };
      }
      this.#running[slot] = undefined;
      // The slot does not wait for the server's confirmation. The prefetch limit bounds the number of pending ones.
      void this.#report(lease, message, failure);
    }
  }

  async #report(lease: Lease, message: Message<T>, failure: { error: unknown } | undefined): Promise<void> {
    this.#reporting++;
    try {
      if (failure) {
        await this.#reportFailure(lease, message, failure.error);
      } else if (!lease.settling) {
        await message.ack();
        this.#notify(() => this.emit("completed", message));
      }
    } catch (error) {
      this.#log("warn", `could not settle ${lease}: ${error}`);
    } finally {
      if (--this.#reporting === 0) this.#onReported();
    }
  }

  async #reportFailure(lease: Lease, message: Message<T>, error: unknown): Promise<void> {
    const expected = error instanceof Reject || error instanceof Retry || lease.lost;
    if (!(error instanceof Snooze)) {
      if (!expected && this.listenerCount("failed") === 0) {
        this.#log("error", `attempt ${message.attempt} at ${lease} failed: ${logText(error)}`);
      }
      this.#notify(() => this.emit("failed", message, error));
    }
    if (lease.settling || lease.lost) return;
    try {
      if (error instanceof Reject) await message.reject({ error });
      else if (error instanceof Snooze) await message.snooze(error.after);
      else if (error instanceof Retry && error.after !== undefined) await message.nack({ error, delay: error.after });
      else await message.nack({ error, defaultBackoff: true });
    } catch (refusal) {
      // An out-of-range delay, or an error that cannot be described, must not leave the message leased.
      if (!lease.settling) await message.nack({ error: refusal, defaultBackoff: true });
      throw refusal;
    }
  }

  #notify(emit: () => void): void {
    try {
      emit();
    } catch (error) {
      this.#log("error", `an event listener failed: ${logText(error)}`);
    }
  }

  #log(level: "warn" | "error", text: string): void {
    this.#context.transport.config.logger[level](`dwell: queue \`${this.queue}\`: ${text}`);
  }
}

/**
 * Waits for SIGINT or SIGTERM, then shuts the workers down gracefully. A second signal ends the process immediately,
 * unless the application has its own listener. If one worker stops, the others are shut down and its error is thrown.
 */
export async function runUntilSignal(...workers: Pick<Worker, "done" | "close">[]): Promise<void> {
  const { promise: signalled, resolve: stop } = Promise.withResolvers<unknown>();
  process.on("SIGINT", stop).on("SIGTERM", stop);
  await Promise.allSettled([Promise.race([signalled, ...workers.map((worker) => worker.done)])]);
  process.off("SIGINT", stop).off("SIGTERM", stop);
  await Promise.all(workers.map((worker) => worker.close()));
  await Promise.all(workers.map((worker) => worker.done));
}
