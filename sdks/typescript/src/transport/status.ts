// Classification of gRPC statuses into permanent errors and retryable failures.

import { status } from "@grpc/grpc-js";
import * as errors from "../errors.js";

/** A failed attempt that can be retried. It never reaches the application. */
export class TransientFailure extends Error {
  constructor(
    message: string,
    /** `unknown` means that the request may have taken effect. */
    readonly kind: "unsent" | "exhausted" | "unknown",
    readonly retryAfterMs = 0,
  ) {
    super(message);
  }
}

const REJECTIONS: Record<number, typeof errors.DwellError> = {
  [status.NOT_FOUND]: errors.NotFound,
  [status.ALREADY_EXISTS]: errors.AlreadyExists,
  [status.INVALID_ARGUMENT]: errors.InvalidArgument,
  [status.OUT_OF_RANGE]: errors.InvalidArgument,
  [status.FAILED_PRECONDITION]: errors.FailedPrecondition,
  [status.ABORTED]: errors.FailedPrecondition,
  [status.PERMISSION_DENIED]: errors.PermissionDenied,
  [status.UNAUTHENTICATED]: errors.Unauthenticated,
  [status.RESOURCE_EXHAUSTED]: errors.ResourceExhausted,
  [status.UNIMPLEMENTED]: errors.ServerError,
};

/** Returns the error for a status that proves that the request had no effect, and undefined for any other status. */
export function rejection(code: number, details: string): errors.DwellError | undefined {
  // grpc-js generates these statuses itself, some of them after the server has received the request.
  if (/^(Sent|Attempted to send) message (larger|with a size)|^Request message serialization/.test(details)) {
    return new errors.InvalidArgument(details);
  }
  if (/^Received message |^Bandwidth exhausted|^Protocol not secure enough/.test(details)) return undefined;
  if (code === status.UNIMPLEMENTED && ["", "unknown method"].includes(details)) {
    return new errors.ServerError("the server does not support this call; upgrade all nodes");
  }
  const Rejection = REJECTIONS[code];
  if (Rejection === errors.InvalidArgument) return new Rejection(details.replace(/`([\w.[\]]+)`/, parameterName));
  return Rejection && new Rejection(details);
}

const WRAPPER = /^(messages\[\d+\]|message|timing|settings|definition|attach|target|time|interval)$/;
const PARAMETERS: Record<string, string> = {
  attempts_max: "attempts",
  credit: "prefetch",
  dead_letter: "deadLetter",
  deliver_at_ms: "dueAt",
  message_id: "id",
  time_zone: "zone",
};

/** Translates a field path such as `messages[0].timing.ttl_ms` to the name of the caller's parameter. */
function parameterName(quoted: string, path: string, offset: number): string {
  // Later in the message, quoted text can be a value such as a queue name.
  if (offset > 0) return quoted;
  const names = path
    .split(".")
    .filter((field, index, fields) => index === fields.length - 1 || !WRAPPER.test(field))
    .map((field) => PARAMETERS[field] ?? field.replace(/_ms$/, "").replace(/_(.)/g, (_, next) => next.toUpperCase()));
  return `\`${names.join(".").replace(/^(cron|onConflict)\.(?=zone|maxWait)/, "")}\``;
}

const REMEDIES: [RegExp, string][] = [
  [/ECONNREFUSED/, "check that a node is running at this address, or set DWELL_SERVER"],
  [/wrong version number/i, "the client uses TLS, but the node does not"],
  [/self.signed|unable to (verify|get local)/i, "the node's certificate is not signed by a trusted CA; check `tlsCa`"],
  [/Protocol not secure enough/, "the node requires TLS; set `tlsCa`"],
];

/** Formats a failure at `address`, with a remedy if one is known. */
export function describeFailure(address: string, details: string): string {
  const remedy = REMEDIES.find(([pattern]) => pattern.test(details))?.[1];
  return `${address}: ${details.replace(/\.? Resolution note: *$/, "")}${remedy ? ` (${remedy})` : ""}`;
}

/** Returns the error for a call that has run out of time. */
export function timeoutError(last: TransientFailure, maybeApplied: boolean): errors.DwellError {
  if (maybeApplied) return new errors.OutcomeUnknown(`the call timed out and may have taken effect: ${last.message}`);
  if (last.kind === "exhausted") return new errors.ResourceExhausted(last.message);
  return new errors.Unavailable(`no node could serve the call in time: ${last.message}`);
}

/** Returns the delay in milliseconds before retry number `retry`, which starts at 0. */
export function retryDelay(retry: number, failure: TransientFailure): number {
  const backoff = Math.min(10 * 1.25 ** retry, 100) * (0.5 + Math.random());
  return Math.max(backoff, Math.min(failure.retryAfterMs, 5000) * (1 + Math.random() / 4));
}
