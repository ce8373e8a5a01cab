import { setTimeout as sleep } from "node:timers/promises";
import type { ServiceError } from "@grpc/grpc-js";
import { onAbort } from "../abort.js";
import type { Config } from "../config.js";
import { DwellError, NotFound, OutcomeUnknown, PermissionDenied, Unauthenticated, Unavailable } from "../errors.js";
import type { Connection, Method, UnaryMethod } from "./connection.js";
import { Pool } from "./pool.js";
import { retryDelay, TransientFailure, timeoutError } from "./status.js";

/** The options of every call. */
export interface CallOptions {
  /** Cancels the call. It then throws the signal's reason if it had no effect, and `OutcomeUnknown` otherwise. */
  signal?: AbortSignal;
}

/**
 * The effect of a request, which determines how it is retried:
 *
 * - `read` has no side effects.
 * - `idempotent` is safe to repeat.
 * - `create` is safe to repeat, but waiting does not help if it exceeds a quota.
 * - `delete` is safe to repeat, but can fail with `NotFound` because an earlier attempt succeeded.
 * - `once` is repeated only if the previous attempt had no effect.
 */
export type Effect = "read" | "idempotent" | "create" | "delete" | "once";

interface InvokeOptions extends CallOptions {
  /** The time that the server may wait before it responds, in addition to the client's timeout. */
  waitMs?: number;
  /** The `performance.now()` value at which to stop retrying. */
  deadline?: number;
  /** Whether the request can reach a resource limit after a part of it has been applied. */
  appliesInParts?: boolean;
  /** Called when an attempt fails but may have taken effect. */
  onUncertain?(): void;
  /** Returns true once nobody waits for the result. Unlike `signal`, this lets the attempt in flight finish. */
  isAbandoned?(): boolean | undefined;
}

const ATTEMPT_MIN_MS = 100;

/** Calls with node selection, retries and deadlines. */
export class Transport {
  readonly pool: Pool;
  #warnedAt = Number.NEGATIVE_INFINITY;

  constructor(readonly config: Config) {
    this.pool = new Pool(config);
  }

  invoke<Request extends object, Response>(
    method: UnaryMethod<Request, Response>,
    request: Request,
    effect: Effect,
    options: InvokeOptions = {},
  ): Promise<Response> {
    return this.invokeWith(method, () => request, effect, options);
  }

  /** Like `invoke`, but calls `request` just before each attempt is sent. */
  invokeWith<Request extends object, Response>(
    method: UnaryMethod<Request, Response>,
    request: () => Request,
    effect: Effect,
    options: InvokeOptions = {},
  ): Promise<Response> {
    return this.#retry(effect, options, (connection, timeoutMs) =>
      connection.unary(method, request(), timeoutMs, options.signal).catch((error: ServiceError) => {
        throw this.#classify(connection, error, options.signal);
      }),
    );
  }

  /**
   * Makes a call that streams its progress. The client's timeout applies to each response. Unless the call is a read, it
   * is not retried after the first response, because its counts would start again.
   * `isFirst` marks the first response of each attempt.
   */
  follow<Request, Response>(
    method: Method<Request, Response>,
    request: Request,
    effect: Effect,
    onResponse: (response: Response, isFirst: boolean) => void,
    signal?: AbortSignal,
  ): Promise<void> {
    return this.#retry(effect, { signal }, (connection) => {
      const call = connection.read(method, request);
      const timer = setTimeout(() => call.cancel(), this.config.timeoutMs);
      const unregister = onAbort(signal, () => call.cancel());
      let [live, applied, isFirst] = [true, false, true];
      return new Promise<void>((resolve, reject) => {
        call.on("data", (response: Response) => {
          if (!live) return;
          applied = effect !== "read";
          timer.refresh();
          try {
            onResponse(response, isFirst);
            isFirst = false;
          } catch (error) {
            reject(error);
          }
        });
        call.on("error", (error: ServiceError) => {
          if (!live) return;
          const cause = this.#classify(connection, error, signal);
          const problem = `interrupted; call again to process the remaining messages: ${cause.message}`;
          reject(applied ? new OutcomeUnknown(problem, { cause }) : cause);
        });
        // If the call failed, `error` precedes `end`.
        call.on("end", resolve);
      }).finally(() => {
        live = false;
        clearTimeout(timer);
        unregister();
        call.cancel();
      });
    });
  }

  #classify(connection: Connection, error: ServiceError, signal?: AbortSignal): Error {
    if (signal?.aborted) return new TransientFailure("the call was aborted", "unknown");
    return this.pool.classify(connection, error);
  }

  async #retry<Response>(
    effect: Effect,
    { signal, waitMs = 0, deadline, appliesInParts, onUncertain, isAbandoned }: InvokeOptions,
    attempt: (connection: Connection, timeoutMs: number) => Promise<Response>,
  ): Promise<Response> {
    const startedAt = performance.now();
    deadline ??= startedAt + this.config.timeoutMs + waitMs;
    let maybeApplied = false;
    for (let retry = 0; ; retry++) {
      try {
        signal?.throwIfAborted();
        const connection = await this.pool.acquire();
        signal?.throwIfAborted();
        if (!connection.ready) throw new TransientFailure(`${connection.address}: connection closed`, "unsent");
        // An attempt may use all the remaining time, because it ends early if its connection falls silent.
        const timeoutMs = Math.max(deadline - performance.now(), ATTEMPT_MIN_MS);
        return await attempt(connection, timeoutMs);
      } catch (error) {
        if (!(error instanceof TransientFailure)) {
          if (!maybeApplied || !(signal?.aborted || hidesEarlierAttempt(error, effect))) throw error;
          throw afterUncertainAttempt(error);
        }
        const isUncertain = error.kind === "unknown" || (error.kind === "exhausted" && appliesInParts);
        if (isUncertain && effect !== "read") {
          if (effect === "once") throw new OutcomeUnknown(`the call may have taken effect: ${error.message}`);
          maybeApplied = true;
          onUncertain?.();
        }
        if (signal?.aborted) continue;
        const delay = retryDelay(retry, error);
        const isFutile = isAbandoned?.() || (error.kind === "exhausted" && effect === "create");
        if (isFutile || performance.now() + delay >= deadline) {
          throw timeoutError(error, maybeApplied);
        }
        this.warnOfOutage(startedAt, error);
        await sleep(delay);
      }
    }
  }

  /** Logs at most one warning per ten seconds, and none during the first second, which allows for an election. */
  warnOfOutage(since: number, failure: TransientFailure): void {
    const now = performance.now();
    if (now - since < 1000 || now - this.#warnedAt < 10_000) return;
    this.#warnedAt = now;
    this.config.logger.warn(`dwell: still retrying after ${Math.round((now - since) / 1000)} s: ${failure.message}`);
  }
}

/** Returns the error for a call that fails with `cause` after an attempt that may have taken effect. */
export function afterUncertainAttempt(cause: unknown): OutcomeUnknown {
  const reason = cause instanceof Error ? cause.message : String(cause);
  return new OutcomeUnknown(`${reason}; an earlier attempt may have taken effect`, { cause });
}

/** Returns whether a retry can fail with `error` even though an earlier attempt succeeded. */
export function hidesEarlierAttempt(error: unknown, effect: Effect): boolean {
  if (error instanceof NotFound) return effect === "delete";
  if (error instanceof Unavailable || error instanceof Unauthenticated || error instanceof PermissionDenied)
    return true;
  // During an upgrade, one leader can accept a request that the next one rejects.
  return error instanceof DwellError && (error.reason === "UPGRADE_REQUIRED" || error.reason === "UNKNOWN_FIELD");
}
