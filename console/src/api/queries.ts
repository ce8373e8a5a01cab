import { signal } from "@preact/signals";
import { keepPreviousData, QueryClient, useMutation, useQuery } from "@tanstack/preact-query";
import { useRef, useState } from "preact/hooks";
import { hasCode, isTransient } from "./errors";

export const POLL_MS = 5_000;
export const SLOW_POLL_MS = 30_000;
const POLL_MS_MAX = 60_000;
/** The ratio of the polling interval to a request's duration, which makes consoles back off from a busy cluster. */
const IDLE_RATIO = 50;

export const queryClient = new QueryClient({
  defaultOptions: {
    // Data is dropped with the page that shows it, so it cannot outlive a session. A local node works while offline.
    queries: { gcTime: 0, networkMode: "always", retry: false, refetchOnWindowFocus: false },
    mutations: { gcTime: 0, networkMode: "always" },
  },
});

/** Whether the page shows data that could not be refreshed. */
export const isStale = signal(false);

const cache = queryClient.getQueryCache();
cache.subscribe(() => {
  isStale.value = cache.getAll().some(({ state }) => state.data !== undefined && isTransient(state.error));
});

interface ResourceOptions {
  /** The minimum polling interval. Without it, the request is repeated only after a transient error. */
  pollMs?: number;
  /** Whether to show the previous key's data until the new data arrives. */
  keepPrevious?: boolean;
  /** Whether slow responses lengthen the polling interval. Defaults to true. */
  backOff?: boolean;
  enabled?: boolean;
}

/** Loads the data that `key` identifies. Polls never overlap, and pause while the tab is hidden. */
export function useResource<T>(
  key: unknown[],
  load: (context: { signal: AbortSignal }) => Promise<T>,
  options: ResourceOptions = {},
) {
  const { pollMs, keepPrevious, backOff = true, enabled } = options;
  const durationMs = useRef(0);
  return useQuery<T>({
    queryKey: key,
    enabled,
    // Each poll must render even if the data is unchanged, because ages are derived from it.
    structuralSharing: false,
    placeholderData: keepPrevious ? keepPreviousData : undefined,
    async queryFn(context) {
      const start = performance.now();
      const data = await load(context);
      if (backOff) durationMs.current = performance.now() - start;
      return data;
    },
    refetchInterval({ state: { error } }) {
      if (error ? !isTransient(error) : !pollMs) return false;
      if (hasCode(error, "unavailable")) return POLL_MS;
      return Math.min(Math.max(pollMs ?? POLL_MS, IDLE_RATIO * durationMs.current), POLL_MS_MAX);
    },
  });
}

/** Reloads all data on the page. */
export function refresh() {
  void queryClient.invalidateQueries();
}

export type IdempotencyHeader = { "Idempotency-Key": string };

/** Runs a write and refreshes the page. Retries keep the idempotency key while an attempt may have taken effect. */
export function useAction<Input = void>(run: (input: Input, header: IdempotencyHeader) => Promise<unknown>) {
  const key = useRef<string | undefined>(undefined);
  const [isInDoubt, setInDoubt] = useState(false);
  const mutation = useMutation({
    mutationFn(input: Input) {
      // Unlike randomUUID, getRandomValues also works outside of secure contexts.
      key.current ??= crypto.getRandomValues(new Uint32Array(4)).join("-");
      return run(input, { "Idempotency-Key": key.current });
    },
    onSettled(_, error) {
      // The server stores these errors with the key. Others say nothing about an earlier attempt.
      const isKeySpent = !error || hasCode(error, "not_found", "queue_full", "unroutable", "idempotency_key_reused");
      if (isKeySpent || !(isInDoubt || isTransient(error))) key.current = undefined;
      if (hasCode(error, "outcome_unknown")) setInDoubt(true);
      refresh();
    },
  });
  return { ...mutation, isInDoubt };
}
