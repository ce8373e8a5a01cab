// Listing queues, schedules and calendars by name.

import type { Context } from "./context.js";
import { record, rejectUnknown, text } from "./convert.js";
import type { UnaryMethod } from "./transport/connection.js";
import type { CallOptions } from "./transport/transport.js";

export interface ListOptions extends CallOptions {
  /** The text that the names must start with. */
  prefix?: string;
}

/** Yields every page of a list method. A page is requested only when the caller asks for it. */
export async function* pages<
  Request extends { prefix: string; pageToken: string },
  Page extends { nextPageToken: string },
>(
  context: Context,
  method: UnaryMethod<Request, Page>,
  defaults: NoInfer<Request>,
  options: ListOptions,
): AsyncGenerator<Page, void> {
  const { prefix, signal, ...rest } = record(options, "options");
  rejectUnknown(rest);

  const request = { ...defaults, prefix: text(prefix, "prefix"), pageToken: "" };
  do {
    const page = await context.transport.invoke(method, request, "read", { signal });
    yield page;
    request.pageToken = page.nextPageToken;
  } while (request.pageToken);
}
