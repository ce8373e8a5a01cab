// The reads that several pages share.

import { synchronizeClock } from "../lib/clock";
import { api, clusterApi, read } from "./client";
import type { operations } from "./schema";

export type QueryOf<Name extends keyof operations> = NonNullable<operations[Name]["parameters"]["query"]>;

export const PAGE_SIZE = 50;
/** The number of consecutive empty pages after which a search returns control to the user. */
const EMPTY_PAGES_MAX = 10;

export async function getCluster() {
  const cluster = await read(clusterApi.GET("/api/v1/cluster"));
  if (cluster.now) synchronizeClock(cluster.now);
  return cluster;
}

export async function getTimeline(query: QueryOf<"get_timeline">) {
  const timeline = await read(api.GET("/api/v1/timeline", { params: { query } }));
  synchronizeClock(timeline.now);
  return timeline;
}

export function listNamespaces(query: QueryOf<"list_namespaces">) {
  return read(clusterApi.GET("/api/v1/namespaces", { params: { query } }));
}

export function listQueues(query: QueryOf<"list_queues">) {
  return skipEmptyPages("queues", query, (query) => read(api.GET("/api/v1/queues", { params: { query } })));
}

export function getQueue(queue: string) {
  return read(api.GET("/api/v1/queues/{queue}", { params: { path: { queue } } }));
}

export function listExchanges(query: QueryOf<"list_exchanges">) {
  return skipEmptyPages("exchanges", query, (query) => read(api.GET("/api/v1/exchanges", { params: { query } })));
}

export function listSchedules(query: QueryOf<"list_schedules">) {
  return skipEmptyPages("schedules", query, (query) => read(api.GET("/api/v1/schedules", { params: { query } })));
}

export function listCalendars(query: QueryOf<"list_calendars">) {
  return read(api.GET("/api/v1/calendars", { params: { query } }));
}

export function listMessages(queue: string, query: QueryOf<"list_messages">) {
  return skipEmptyPages("messages", query, (query) =>
    read(api.GET("/api/v1/queues/{queue}/messages", { params: { path: { queue }, query } })),
  );
}

export function getHistory(queue: string, query: QueryOf<"get_history">) {
  return read(api.GET("/api/v1/queues/{queue}/history", { params: { path: { queue }, query } }));
}

/** Looks for a page with results. The server limits its work per page, so more can follow an empty one. */
async function skipEmptyPages<
  Field extends string,
  Query extends { page_token?: string },
  Page extends Record<Field, unknown[]> & { next_page_token?: string | null },
>(field: Field, query: Query, load: (query: Query) => Promise<Page>): Promise<Page> {
  let page = await load(query);
  for (let pages = 1; pages < EMPTY_PAGES_MAX && page[field].length === 0 && page.next_page_token; pages++) {
    page = await load({ ...query, page_token: page.next_page_token });
  }
  return page;
}
