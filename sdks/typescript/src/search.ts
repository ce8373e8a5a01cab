// Searching for messages across queues and states.

import type { Context } from "./context.js";
import { integer, toNumbers } from "./convert.js";
import { Unavailable } from "./errors.js";
import { InventoryService, SearchMessagesRequest, type SearchProgress } from "./generated/dwell/v1/inventory.js";
import { QueueCounts } from "./generated/dwell/v1/messages.js";
import { encodeFilter, type Filter, type Scope, scannedQueue } from "./matching.js";
import { StoredMessage } from "./stored.js";
import type { CallOptions } from "./transport/transport.js";

export interface SearchOptions<T = unknown> extends Filter, CallOptions {
  /** The number of messages to return, up to 1,000. Defaults to 100. Further matches are only counted. */
  limit?: number;
  /** Receives the result so far about ten times per second. The search restarts after a failover. */
  onProgress?(result: SearchResult<T>): void;
}

/** The result of a search. Check `queuesDenied` and `mayBeIncomplete` before relying on its counts. */
export interface SearchResult<T = unknown> {
  /** The first matches, up to the limit or 2 MiB. Those with a body over 256 bytes have only a `bodyPreview`. */
  messages: StoredMessage<T>[];
  /** The number of matches, including those that are not in `messages`. */
  matched: number;
  /** The number of matches in each state. */
  counts: Record<Exclude<keyof QueueCounts, "bytes">, number>;
  /** The number of messages examined, up to `total`. */
  examined: number;
  total: number;
  queuesSearched: number;
  /** The number of non-empty queues that were skipped for lack of permission. */
  queuesDenied: number;
  /** The names of the first 20 skipped queues. */
  deniedNames: string[];
  /** True if messages that moved between queues may have been missed. */
  mayBeIncomplete: boolean;
}

export async function search<T>(
  context: Context,
  scope: Scope,
  { limit = 0, onProgress, signal, ...filter }: SearchOptions<T>,
): Promise<SearchResult<T>> {
  const request = SearchMessagesRequest.create({
    queue: scannedQueue(scope),
    filter: encodeFilter(filter),
    limit: integer(limit, "limit"),
  });
  let found: StoredMessage<T>[] = [];
  let result: SearchResult<T> | undefined;
  const onResponse = (response: SearchProgress, isFirst: boolean) => {
    const soFar = decodeSearch(response, isFirst ? [] : found);
    found = soFar.messages;
    if (response.done) result = soFar;
    onProgress?.(soFar);
  };
  await context.transport.follow(InventoryService.searchMessages, request, "read", onResponse, signal);
  if (!result) throw new Unavailable("the search was interrupted and can be repeated");
  return result;
}

function decodeSearch<T>(response: SearchProgress, earlier: StoredMessage<T>[]): SearchResult<T> {
  const { messages, matched, examined, total, queuesSearched, queuesDenied, deniedNames, mayBeIncomplete } = response;
  const { bytes: _, ...counts } = QueueCounts.create(response.counts);
  const added = messages.map((it) => new StoredMessage<T>(it, it.message?.body.length === Number(it.bodyBytes)));
  return {
    messages: [...earlier, ...added],
    counts: toNumbers(counts),
    ...toNumbers({ matched, examined, total, queuesSearched, queuesDenied }),
    deniedNames,
    mayBeIncomplete,
  };
}
