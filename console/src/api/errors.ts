import type { ErrorCode } from "./schema";

/** A failed request. Network failures have the code `unavailable` for reads, and `outcome_unknown` for writes. */
export class ApiError extends Error {
  constructor(
    readonly code: ErrorCode,
    detail: string,
  ) {
    super(detail);
  }
}

export function hasCode(error: unknown, ...codes: ErrorCode[]): boolean {
  return error instanceof ApiError && codes.includes(error.code);
}

/** Returns whether the same request may succeed later. */
export function isTransient(error: unknown): boolean {
  return hasCode(error, "unavailable", "outcome_unknown", "resource_exhausted", "request_timeout", "internal");
}

/** Returns a rejection handler that turns the given errors into null. */
export function nullIf(...codes: ErrorCode[]) {
  return (error: unknown) => {
    if (hasCode(error, ...codes)) return null;
    throw error;
  };
}
