import { decodeBody, parseJson } from "./body.js";
import { type EnumName, enumName } from "./convert.js";
import type { StoredMessage } from "./generated/dwell/v1/inventory.js";
import {
  DeathReason,
  type Delivery,
  Handle as ProtoHandle,
  Message as ProtoMessage,
} from "./generated/dwell/v1/message.js";
import { decodeHandle, type Handle } from "./publish/outgoing.js";
import { toDate } from "./time.js";

/** An entry in a message's dead-letter history. */
export interface Death {
  queue: string;
  reason: EnumName<typeof DeathReason>;
  /** The error that the consumer reported, if any. */
  error: string;
  stackTrace: string;
  worker: string;
  count: number;
  lastAt: Date;
}

/** The body and properties of a message. String properties are empty if the publisher did not set them. */
export class MessageContent<T = unknown> {
  readonly handle: Handle;
  readonly id: string;
  /** The kind of job, from the header `kind`. */
  readonly kind: string;
  readonly body: Buffer;
  readonly headers: Readonly<Record<string, string>>;
  readonly contentType: string;
  readonly correlationId: string;
  readonly replyTo: string;
  readonly priority: number;
  readonly group: string;
  /** The number of the current or latest delivery attempt, starting at 1. It is 0 if there has been none. */
  readonly attempt: number;
  /** The exchange that the message was published to, or an empty string if it was published to the queue. */
  readonly exchange: string;
  readonly routingKey: string;
  readonly publishedAt: Date;
  readonly dueAt: Date;
  /** The dead-letter history, newest first. */
  readonly deaths: readonly Death[];
  #decoded: { data: unknown } | undefined;

  /** @internal */
  constructor(source: Delivery | StoredMessage) {
    const content = source.message ?? ProtoMessage.create();
    this.handle = decodeHandle(source.handle ?? ProtoHandle.create());
    this.id = content.messageId;
    this.kind = content.headers.kind ?? "";
    this.body = content.body;
    this.headers = content.headers;
    this.contentType = content.contentType;
    this.correlationId = content.correlationId;
    this.replyTo = content.replyTo;
    this.priority = content.priority;
    this.group = source.group;
    this.attempt = source.attempt;
    this.exchange = source.exchange;
    this.routingKey = source.routingKey;
    this.publishedAt = toDate(source.publishedAtMs);
    this.dueAt = toDate(source.dueAtMs);
    this.deaths = source.deaths.map(({ queue, reason, error, stackTrace, worker, count, lastAtMs }) => ({
      queue,
      reason: enumName(DeathReason, reason),
      error,
      stackTrace,
      worker,
      count: Number(count),
      lastAt: toDate(lastAtMs),
    }));
  }

  /**
   * The decoded body: a string if the content type is `text/*`, and otherwise a JSON value. Use `body` for bytes.
   *
   * Throws `InvalidBody` if the body is not JSON, or is a JSON object or array that claims to be text. The shape of the
   * value is not validated against `T`.
   */
  get data(): Exclude<T, Uint8Array> {
    this.#decoded ??= { data: decodeBody(this.body, this.contentType) };
    return this.#decoded.data as Exclude<T, Uint8Array>;
  }

  /** Returns the body as UTF-8 text, regardless of its content type. */
  text(): string {
    return this.body.toString();
  }

  /** Parses the body as JSON, regardless of its content type. Throws `InvalidBody` if it is not JSON. */
  json(): Exclude<T, Uint8Array> {
    return parseJson(this.body, this.contentType) as Exclude<T, Uint8Array>;
  }
}
