// Classification of gRPC statuses into permanent errors and retryable failures.

import { status } from "@grpc/grpc-js";
import * as errors from "../errors.js";
import { describeRefusal, type Refusal } from "./refusal.js";

/** A failed attempt that can be retried. It never reaches the application. */
export class TransientFailure extends Error {
  constructor(
    message: string,
    /** `unknown` means that the request may have taken effect. */
    readonly kind: "unsent" | "exhausted" | "unknown",
    readonly retryAfterMs = 0,
    readonly refusal?: Refusal,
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
export function rejection(refusal: Refusal): errors.DwellError | undefined {
  const { code, reason } = refusal;
  // grpc-js derives these codes from stream resets and oversized responses, which can follow a successful request.
  if (!reason && (code === status.RESOURCE_EXHAUSTED || code === status.PERMISSION_DENIED)) return undefined;
  const Rejection = REJECTIONS[code];
  return Rejection && new Rejection(describeRefusal(refusal), refusal);
}

/** Returns the error for a call that has run out of time. */
export function timeoutError(last: TransientFailure, maybeApplied: boolean): errors.DwellError {
  if (maybeApplied) return new errors.OutcomeUnknown(`the call timed out and may have taken effect: ${last.message}`);
  if (last.kind === "exhausted") return new errors.ResourceExhausted(last.message, last.refusal);
  return new errors.Unavailable(`no node could serve the call in time: ${last.message}`);
}

/** Returns the delay in milliseconds before retry number `retry`, which starts at 0. */
export function retryDelay(retry: number, failure: TransientFailure): number {
  const backoff = Math.min(10 * 1.25 ** retry, 100) * (0.5 + Math.random());
  return Math.max(backoff, Math.min(failure.retryAfterMs, 5000) * (1 + Math.random() / 4));
}
