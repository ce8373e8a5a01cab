// Reading stored messages without leasing them.

import { MessageContent } from "./content.js";
import type { Context } from "./context.js";
import { type EnumName, enumName } from "./convert.js";
import { FailedPrecondition, NotFound } from "./errors.js";
import * as proto from "./generated/dwell/v1/inventory.js";
import { MessageState } from "./generated/dwell/v1/message.js";
import { type MessageRef, select } from "./inventory.js";
import { encodeFilter, type Filter } from "./matching.js";
import { toDate } from "./time.js";
import type { CallOptions } from "./transport/transport.js";

const STATES = ["scheduled", "ready", "leased", "retained", "failed"] as const;

export interface BrowseOptions extends Filter, CallOptions {
  /** Fetches the bodies. Otherwise, reading `body` or `data` throws `FailedPrecondition`. */
  withBodies?: boolean;
}

/** A snapshot of a message in a queue. */
export class StoredMessage<T = unknown> extends MessageContent<T> {
  readonly state: EnumName<typeof MessageState>;
  readonly bodyBytes: number;
  /** The first 256 bytes of the body, which is all that `search` fetches. Empty if none were fetched. */
  readonly bodyPreview: Buffer;
  readonly expiresAt: Date | undefined;
  /** The first 256 bytes of the last failure's error, or empty if there is none. */
  readonly lastError: string;
  /** An ID shared by failures that differ only in numbers or IDs, or empty if the message has not failed. */
  readonly errorGroup: string;

  /** @internal */
  constructor(stored: proto.StoredMessage, hasBody: boolean) {
    super(stored);
    this.state = enumName(MessageState, stored.state);
    this.bodyBytes = Number(stored.bodyBytes);
    this.bodyPreview = this.body.subarray(0, 256);
    this.expiresAt = stored.expiresAtMs ? toDate(stored.expiresAtMs) : undefined;
    this.lastError = stored.lastFailure?.error ?? "";
    this.errorGroup = stored.lastFailure?.errorGroup ?? "";
    if (!hasBody) Object.defineProperty(this, "body", { enumerable: false, get: missingBody });
  }
}

function missingBody(): never {
  throw new FailedPrecondition("the body was not fetched; call `get`, or browse with `withBodies`");
}

export async function get<T>(
  context: Context,
  queue: string,
  ref: MessageRef,
  signal?: AbortSignal,
): Promise<StoredMessage<T>[]> {
  const request = proto.GetMessageRequest.create({ queue, ...select(context, queue, ref) });
  const found: proto.StoredMessage[] = [];
  try {
    for (let hasMore = true; hasMore; request.after = found.at(-1)?.handle?.sequence ?? 0n) {
      const page = await context.transport.invoke(proto.InventoryService.getMessage, request, "read", { signal });
      if (page.message) found.push(page.message, ...page.additional);
      hasMore = page.hasMore;
    }
  } catch (error) {
    // The remaining messages can leave the queue between two pages.
    if (found.length === 0 || !(error instanceof NotFound)) throw error;
  }
  return found.map((stored) => new StoredMessage(stored, true));
}

export async function* browse<T>(
  context: Context,
  queue: string,
  { withBodies = false, signal, ...filter }: BrowseOptions,
): AsyncGenerator<StoredMessage<T>, void> {
  for (const state of filter.state === undefined ? STATES : [filter.state]) {
    const request = proto.BrowseMessagesRequest.create({
      queue,
      withBodies,
      filter: encodeFilter({ ...filter, state }),
    });
    do {
      const page = await context.transport.invoke(proto.InventoryService.browseMessages, request, "read", { signal });
      for (const stored of page.messages) yield new StoredMessage(stored, withBodies);
      request.pageToken = page.nextPageToken;
    } while (request.pageToken.length > 0);
  }
}
