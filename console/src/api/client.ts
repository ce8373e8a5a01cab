import { signal } from "@preact/signals";
import createClient, { createQuerySerializer, type Middleware } from "openapi-fetch";
import { namespace } from "../lib/navigation";
import { markIfBackground } from "./activity";
import { ApiError } from "./errors";
import type { Identity, Problem, paths } from "./schema";

const READ_TIMEOUT_MS = 30_000;

export type NoSession = "missing" | "expired" | "logout_unconfirmed";

/** The current user, or the reason that there is none. */
export const session = signal<Identity | NoSession>("missing");

const middleware: Middleware = {
  onRequest({ request, params }) {
    // Browsers resolve these path segments even if they are escaped, so the request would reach another route.
    if (Object.values(params.path ?? {}).some((name) => name === "." || name === "..")) {
      throw new ApiError("invalid_argument", "a browser cannot address the names `.` and `..`; use the CLI");
    }
    markIfBackground(request);
    if (request.method === "GET") return new Request(request, { signal: AbortSignal.timeout(READ_TIMEOUT_MS) });
    const token = typeof session.value === "object" && session.value.csrf_token;
    if (token) request.headers.set("X-CSRF-Token", token);
    return request;
  },
  onResponse({ response }) {
    if (response.status === 401 && typeof session.value === "object") session.value = "expired";
  },
};

const serializeQuery = createQuerySerializer();

/** The client for routes in the current namespace. */
export const api = createClient<paths>({ querySerializer: (query) => serializeQuery({ ...query, namespace }) });
api.use(middleware);

/** The client for routes that take no namespace. */
export const clusterApi = createClient<paths>();
clusterApi.use(middleware);

type Call<T> = Promise<{ data?: T; error?: Problem; response: Response }>;

/** Returns the result of a request that has no side effects, or throws an `ApiError`. */
export function read<T>(call: Call<T>): Promise<T> {
  return unwrap(call, new ApiError("unavailable", "the node did not respond"));
}

/** Returns the result of a request that has side effects, or throws an `ApiError`. */
export function write<T>(call: Call<T>): Promise<T> {
  const detail = "the node did not respond, so the request may or may not have taken effect";
  return unwrap(call, new ApiError("outcome_unknown", detail));
}

async function unwrap<T>(call: Call<T>, noResponse: ApiError): Promise<T> {
  const { data, error, response } = await call.catch((cause) => {
    throw cause instanceof ApiError ? cause : noResponse;
  });
  if (response.ok) return data as T;
  // An error without a code comes from a proxy, which may have forwarded the request.
  throw error?.code ? new ApiError(error.code, error.detail) : noResponse;
}
