import type { Context } from "./context.js";
import { type Choice, enumValue, record, rejectUnknown, text } from "./convert.js";
import {
  Binding,
  DeclareExchangeRequest,
  ExchangeKind,
  ExchangesService,
  HashProperty,
} from "./generated/dwell/v1/exchanges.js";
import { PublishOutcome } from "./generated/dwell/v1/messages.js";
import { decodeResult, encodeHeaders, encodeMessage, type Published, type PublishOptions } from "./publish/outgoing.js";
import type { CallOptions } from "./transport/transport.js";

export interface ExchangeOptions extends CallOptions {
  kind: Choice<typeof ExchangeKind>;
  /** The exchange that receives the messages that match no binding. */
  alternate?: string;
  /** Deletes the exchange when its last binding is removed. Ignored if the exchange already exists. */
  autoDelete?: boolean;
  /** The header that a consistent-hash exchange hashes instead of the routing key. */
  hashHeader?: string;
  /** The property that a consistent-hash exchange hashes instead of the routing key. */
  hashProperty?: Choice<typeof HashProperty>;
}

export interface BindOptions extends CallOptions {
  /**
   * The key to match. For a topic exchange, `*` matches one dot-separated word and `#` any number. For a
   * consistent-hash exchange, it is a weight such as `"1"`.
   */
  routingKey?: string;
  /** For a headers exchange, the headers that a message must have. */
  headers?: Readonly<Record<string, string>>;
  /** Requires only one of `headers` to match. */
  matchAny?: boolean;
}

export interface ExchangePublishOptions extends PublishOptions {
  routingKey?: string;
  /** Whether a message that matches no queue throws `Unroutable`. Defaults to true. */
  mandatory?: boolean;
}

/** A handle to an exchange, which routes messages with data of type `T` to queues. */
export class Exchange<T = unknown> {
  readonly name: string;
  readonly namespace: string;
  readonly #context: Context;

  /** @internal */
  constructor(context: Context, name: string) {
    this.#context = context;
    this.name = name;
    this.namespace = context.transport.config.namespace;
  }

  /** Creates the exchange unless it exists, and logs any warnings. Throws `AlreadyExists` if it differs. */
  async declare(options: ExchangeOptions): Promise<this> {
    const { kind, alternate, autoDelete, hashHeader, hashProperty, signal, ...rest } = record(options, "options");
    rejectUnknown(rest);
    const request = DeclareExchangeRequest.create({
      exchange: this.name,
      kind: enumValue(ExchangeKind, kind, "kind"),
      alternate: text(alternate, "alternate"),
      autoDelete,
      hashHeader: text(hashHeader, "hashHeader"),
      hashProperty: enumValue(HashProperty, hashProperty, "hashProperty"),
    });
    this.#warn(await this.#context.transport.invoke(ExchangesService.declareExchange, request, "create", { signal }));
    return this;
  }

  /** Deletes the exchange and its bindings. With `ifUnused`, throws `FailedPrecondition` if it has bindings. */
  async delete({ ifUnused = false, signal, ...rest }: CallOptions & { ifUnused?: boolean } = {}): Promise<void> {
    rejectUnknown(rest);
    const request = { exchange: this.name, ifUnused };
    await this.#context.transport.invoke(ExchangesService.deleteExchange, request, "delete", { signal });
  }

  /** Routes matching messages to the named queue or to another exchange. Throws `NotFound` if either end is missing. */
  async bind(to: string | Exchange, { signal, ...options }: BindOptions = {}): Promise<void> {
    const request = { binding: this.#binding(to, options) };
    this.#warn(await this.#context.transport.invoke(ExchangesService.bind, request, "create", { signal }));
  }

  /** Removes the binding that was created with the same arguments, if it exists. */
  async unbind(to: string | Exchange, { signal, ...options }: BindOptions = {}): Promise<void> {
    const request = { binding: this.#binding(to, options) };
    await this.#context.transport.invoke(ExchangesService.unbind, request, "idempotent", { signal });
  }

  /** Stores a message atomically in all matching queues, and returns one result per queue. See `Queue.publish`. */
  async publish(data: T, options: ExchangePublishOptions = {}): Promise<Published[]> {
    const { routingKey = "", mandatory = true, signal, ...rest } = record(options, "options");
    // The request's own `mandatory` field would also fail the other messages of the batch.
    const result = await this.#context.publisher.publish(encodeMessage(routingKey, data, rest, this.name), signal);
    return !mandatory && result.outcome === PublishOutcome.UNROUTABLE ? [] : decodeResult(result);
  }

  #binding(to: string | Exchange, { routingKey, headers, matchAny, ...rest }: Omit<BindOptions, "signal">): Binding {
    rejectUnknown(rest);
    return Binding.create({
      ...(to instanceof Exchange ? { toExchange: to.name } : { queue: text(to, "to") }),
      exchange: this.name,
      routingKey: text(routingKey, "routingKey"),
      headers: encodeHeaders(headers),
      matchAny,
    });
  }

  #warn({ warnings }: { warnings: string[] }): void {
    const { logger } = this.#context.transport.config;
    for (const warning of warnings) logger.warn(`dwell: exchange \`${this.name}\`: ${warning}`);
  }
}
