import { useQuery } from "@tanstack/preact-query";
import { useState } from "preact/hooks";
import { api, read } from "./client";
import { ApiError } from "./errors";
import { queryClient } from "./queries";
import type { Message, SearchRequest, SearchResult } from "./schema";
import { STREAMED, updates } from "./stream";

/** Runs a search, and returns the result so far. Leaving the page cancels it, and `refresh` repeats it. */
export function useSearch(body: SearchRequest) {
  const [result, setResult] = useState<SearchResult>();
  const queryKey = ["search", body];
  const { isFetching, error, refetch } = useQuery({
    queryKey,
    // Without data, a running query would ignore `refresh`.
    initialData: null,
    refetchOnMount: "always",
    async queryFn({ signal }) {
      setResult(undefined);
      let messages: Message[] = [];
      const stream = await read(api.POST("/api/v1/search", { body, signal, ...STREAMED }));
      for await (const update of updates<SearchResult>(stream)) {
        if (signal.aborted) break;
        if (update.messages.length) messages = [...messages, ...update.messages];
        setResult({ ...update, messages });
        if (update.done) return null;
        if (update.error) throw new ApiError(update.error.code, update.error.detail);
      }
      throw new ApiError("unavailable", "the search was interrupted");
    },
  });
  const stop = () => queryClient.cancelQueries({ queryKey });
  return { result, isRunning: isFetching, error, stop, repeat: () => refetch() };
}
