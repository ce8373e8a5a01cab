import { invalid } from "../time.js";
import type { Message } from "./message.js";

/** A function that processes a message. Returning acknowledges the message, and throwing retries it. */
export type Handler<T> = (message: Message<T>) => unknown;

/**
 * A function that wraps a handler. It must await `next`, which runs the handler. Its own outcome settles the message,
 * so catching the handler's error, or returning without calling `next`, acknowledges the message.
 */
export type Middleware<T = unknown> = (message: Message<T>, next: () => Promise<unknown>) => Promise<unknown>;

export function checkHandler(handler: unknown, parameter: string): void {
  // Calling a generator function does not run its body, so every message would be acknowledged unprocessed.
  if (typeof handler !== "function" || handler.constructor.name.endsWith("GeneratorFunction")) {
    throw invalid(parameter, "must be a function other than a generator", handler);
  }
}

export function withMiddleware<T>(handler: Handler<T>, middleware: readonly Middleware<T>[]): Handler<T> {
  checkHandler(handler, "handler");
  return middleware.reduceRight<Handler<T>>((inner, outer, index) => {
    checkHandler(outer, `middleware[${index}]`);
    return (message) => outer(message, async () => inner(message));
  }, handler);
}
