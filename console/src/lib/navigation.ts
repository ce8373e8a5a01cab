import { useLocation } from "preact-iso/router";

export type Params = Record<string, string | undefined>;

/** The current namespace. Switching loads a new document, so that no data or dialog carries over. */
export const namespace = new URLSearchParams(location.search).get("namespace") || "default";

/** Returns a link that stays in the current namespace, unless `params` names another. Omits empty parameters. */
export function href(path: string, params: Params = {}): string {
  const search = new URLSearchParams(Object.entries({ namespace, ...params }).filter(([, value]) => value));
  if (search.get("namespace") === "default") search.delete("namespace");
  return search.size ? `${path}?${search}` : path;
}

export const queueHref = (name: string) => href(`/queues/${encodeURIComponent(name)}`);
export const exchangeHref = (name: string) => href(`/exchanges/${encodeURIComponent(name)}`);
export const finishedHref = (queue: string) => href(`/queues/${encodeURIComponent(queue)}/finished`);
export const scheduleHref = (name: string) => href(`/schedules/${encodeURIComponent(name)}`);
export const calendarHref = (name: string) => href(`/calendars/${encodeURIComponent(name)}`);
export const messageHref = (queue: string, sequence: number) =>
  href(`/messages/${encodeURIComponent(queue)}/${sequence}`);

/** Returns the view state in the URL, and functions that change it. Any change returns to the first page. */
export function useParams() {
  const { path, query, route } = useLocation();
  const hrefWith = (changes: Params) => href(path, { ...query, page: undefined, ...changes });
  const update = (changes: Params, { replace = false } = {}) => route(hrefWith(changes), replace);
  return { params: query as Params, hrefWith, update };
}
