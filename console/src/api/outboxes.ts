import { clusterApi, read } from "./client";
import { listNamespaces } from "./resources";
import type { Outbox } from "./schema";

const PAGE_SIZE = 1000;

export type UnhealthyOutbox = Outbox & { namespace: string; warning: string };

/** Returns the unhealthy outboxes of all namespaces, starting with `first`. Stops once it has found `count`. */
export async function listUnhealthyOutboxes(first: string, count: number): Promise<UnhealthyOutbox[]> {
  const names = await affectedNamespaces();
  const found: UnhealthyOutbox[] = [];
  for (const namespace of names.includes(first) ? new Set([first, ...names]) : names) {
    const { outboxes } = await read(clusterApi.GET("/api/v1/outboxes", { params: { query: { namespace } } }));
    found.push(...outboxes.flatMap(({ warning, ...outbox }) => (warning ? [{ ...outbox, namespace, warning }] : [])));
    if (found.length >= count) break;
  }
  return found;
}

async function affectedNamespaces(): Promise<string[]> {
  const names: string[] = [];
  let page_token: string | undefined;
  do {
    const page = await listNamespaces({ page_size: PAGE_SIZE, page_token });
    names.push(...page.namespaces.filter((it) => it.has_unhealthy_outbox).map(({ name }) => name));
    page_token = page.next_page_token ?? undefined;
  } while (page_token);
  return names;
}
