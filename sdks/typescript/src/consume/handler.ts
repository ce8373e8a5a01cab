import { invalid } from "../time.js";
import type { Message } from "./message.js";

/** A function that processes a message. Returning acknowledges the message, and throwing retries it. */
export type Handler<T> = (message: Message<T>) => unknown;

/**
 * A function that wraps a handler. It must await `next`, which runs the handler. Its own outcome settles the message,
 * so catching the handler's error, or returning without calling `next`, acknowledges the message. If it returns
 * without waiting for `next`, the handler's outcome settles the message.
 */
export type Middleware<T = unknown> = (message: Message<T>, next: () => Promise<unknown>) => Promise<unknown>;

export function checkHandler(handler: unknown, parameter: string): void {
  // Calling a generator function does not run its body, so every message would be acknowledged unprocessed.
  if (typeof handler !== "function" || handler.constructor.name.endsWith("GeneratorFunction")) {
    throw invalid(parameter, "must be a function other than a generator", handler);
  }
}

/** The promise that `next` returns. It records whether the middleware has asked for the outcome. */
class Run extends Promise<unknown> {
  observed = false;
  finished = false;

  static start(handle: () => Promise<unknown>): Run {
    const run = new Run((resolve) => resolve(handle()));
    const finish = () => {
      run.finished = true;
    };
    Promise.prototype.then.call(run, finish, finish);
    return run;
  }

  // biome-ignore lint/suspicious/noThenProperty: This is a promise.
  override then: Promise<unknown>["then"] = (onFulfilled, onRejected) => {
    this.observed = true;
    return super.then(onFulfilled, onRejected);
  };
}

export function withMiddleware<T>(handler: Handler<T>, middleware: readonly Middleware<T>[]): Handler<T> {
  checkHandler(handler, "handler");
  return middleware.reduceRight<Handler<T>>((inner, outer, index) => {
    checkHandler(outer, `middleware[${index}]`);
    return async (message) => {
      const runs: Run[] = [];
      const result = await outer(message, () => {
        const run = Run.start(async () => inner(message));
        runs.push(run);
        return run;
      });
      // Otherwise, a missing `await` would acknowledge a message whose handler has failed or is still running.
      for (const run of runs) if (!run.observed || !run.finished) await run;
      return result;
    };
  }, handler);
}
