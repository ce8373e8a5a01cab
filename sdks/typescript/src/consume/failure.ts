// The description of a failed attempt that the server stores with the message.

import { hostname } from "node:os";
import { inspect } from "node:util";
import { rejectUnknown, text } from "../convert.js";

const ERROR_BYTES_MAX = 1024;
const STACK_TRACE_BYTES_MAX = 8192;
const WORKER_BYTES_MAX = 255;
const CAUSES_MAX = 10;

export interface FailureOptions {
  /** A description, or a thrown value, which is described with its causes. Truncated to 1,024 bytes. */
  error?: unknown;
  /** Defaults to the stack traces of `error` and its causes. Truncated to 8,192 bytes. */
  stackTrace?: string;
  /** Defaults to the `name` of the worker that received the message, if any. Truncated to 255 bytes. */
  worker?: string;
}

/** Returns a worker's name within the server's limit. */
export function workerName(name = `${hostname()}:${process.pid}`): string {
  return truncate(name, WORKER_BYTES_MAX);
}

/** Thrown by a handler to fail its message without further attempts. */
export class Reject extends Error {
  override name = "Reject";
}

export function encodeFailure({ error = "", stackTrace, worker, ...rest }: FailureOptions, defaultWorker: string) {
  rejectUnknown(rest);
  const chain = withCauses(error);
  stackTrace ??= chain
    .flatMap((link) => (isError(link) && link.stack) || [])
    .map(shortenMessage)
    .join("\nCaused by: ");
  return {
    error: truncate(chain.map(describe).filter(Boolean).join(": "), ERROR_BYTES_MAX),
    stackTrace: truncate(text(stackTrace, "stackTrace"), STACK_TRACE_BYTES_MAX),
    worker: truncate(text(worker ?? defaultWorker, "worker"), WORKER_BYTES_MAX),
  };
}

/** Describes a thrown value for the log, without the properties of errors. Never throws. */
export function logText(thrown: unknown): string {
  try {
    const { error, stackTrace } = encodeFailure({ error: thrown }, "");
    return `${error}\n${stackTrace}`.trimEnd();
  } catch {
    return "an error that cannot be described";
  }
}

/** Also recognizes errors from another realm, such as those of Node.js itself under Jest. */
function isError(value: unknown): value is Error & { errors?: unknown } {
  return value instanceof Error || Error.isError(value);
}

function withCauses(error: unknown): unknown[] {
  // Iteration visits the values that are added on the way, and a set ends a cycle.
  const chain = new Set([error]);
  for (const link of chain) {
    if (!isError(link)) continue;
    // A failed connection to a host with several addresses is an `AggregateError` without a message.
    for (const cause of [link.cause, ...(Array.isArray(link.errors) ? link.errors : [])]) {
      if (cause != null && chain.size <= CAUSES_MAX) chain.add(cause);
    }
  }
  return [...chain];
}

/** Omits an error's other properties, because HTTP and database clients keep credentials there. */
function describe(value: unknown): string {
  if (value instanceof Reject) return value.message;
  if (isError(value)) return Error.prototype.toString.call(value);
  return typeof value === "string" ? value : inspect(value, { depth: 0, breakLength: Number.POSITIVE_INFINITY });
}

/** Keeps a long message, with which a stack trace starts, from displacing the frames. */
function shortenMessage(stack: string): string {
  return String(stack).replace(/^.*?(?=\n {4}at )/s, (message) => truncate(message, ERROR_BYTES_MAX));
}

function truncate(value: string, bytesMax: number): string {
  // `write` omits a character that does not fit completely, and replaces a lone surrogate.
  const bytes = Buffer.allocUnsafe(Math.min(Buffer.byteLength(value), bytesMax));
  return bytes.toString("utf8", 0, bytes.write(value));
}
