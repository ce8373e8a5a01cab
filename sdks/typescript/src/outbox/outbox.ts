// Publishing, recalling and rescheduling as part of a PostgreSQL transaction.

import { record, rejectUnknown, text } from "../convert.js";
import type { PublishMessage } from "../generated/dwell/v1/messages.js";
import { type DueTime, newTime } from "../matching.js";
import { encodeMessage, type MessageOptions } from "../publish/outgoing.js";
import { invalid } from "../time.js";
import { injectContext } from "../tracing.js";
import { insertStatement, publishRow, type Row, recallRow, rescheduleRow } from "./row.js";

/**
 * A function that runs one SQL statement in the caller's open transaction. The statement has the placeholder `$1`, and
 * `parameters` has one string. With node-postgres, this is `(sql, parameters) => connection.query(sql, parameters)`.
 */
export type Execute = (sql: string, parameters: string[]) => PromiseLike<unknown>;

export interface OutboxOptions {
  /** The PostgreSQL schema of the outbox: 1 to 63 lowercase letters, digits and underscores. Defaults to `dwell`. */
  schema?: string;
}

type Insert = (row: Row) => Promise<void>;

/**
 * A writer of rows in the outbox table. The relay, `dwell outbox`, applies them if the transaction commits.
 *
 * An outbox needs no connection to Dwell, and its methods have no result, because nothing is known until a row is
 * relayed. They throw `InvalidArgument` for an invalid argument, and pass on the error of `execute`, as when the table
 * refuses a value that is out of range. Await each call before committing.
 */
export class Outbox {
  readonly #insert: Insert;

  constructor(execute: Execute, options: OutboxOptions = {}) {
    const { schema = "dwell", ...rest } = record(options, "options");
    rejectUnknown(rest);
    // The value is not shown, because a connection that is passed by mistake contains its password.
    if (typeof execute !== "function") throw invalid("execute", "must be of type function", typeof execute);
    if (!/^[a-z0-9_]{1,63}$/.test(text(schema, "schema"))) {
      throw invalid("schema", "must be 1 to 63 lowercase letters, digits and underscores", schema);
    }

    this.#insert = async (row) => {
      const [sql, parameter] = insertStatement(schema, row);
      await execute(sql, [parameter]);
    };
  }

  /** Returns a handle that writes rows for a queue. `T` is the type of the messages' `data`. */
  queue<T = unknown>(name: string): OutboxQueue<T> {
    return new OutboxQueue(this.#insert, text(name, "name"));
  }

  /** Returns a handle that writes rows for a queue with several kinds of job. `Kinds` is as for `Jobs`. */
  jobs<Kinds>(queue: string): OutboxJobs<Kinds> {
    return new OutboxJobs(this.queue(queue));
  }

  /** Returns a handle that writes rows for an exchange. `T` is the type of the messages' `data`. */
  exchange<T = unknown>(name: string): OutboxExchange<T> {
    return new OutboxExchange(this.#insert, text(name, "name"));
  }
}

/** A queue as the destination of outbox rows. While the queue is missing or full, its rows wait in the outbox. */
export class OutboxQueue<T = unknown> {
  readonly name: string;
  readonly #insert: Insert;

  /** @internal */
  constructor(insert: Insert, name: string) {
    this.#insert = insert;
    this.name = name;
  }

  /** Inserts a row that publishes a message. See `Queue.publish`. A `delay` counts from the insert. */
  async publish(data: T, options: MessageOptions = {}): Promise<void> {
    await insertPublish(this.#insert, encodeMessage(this.name, data, record(options, "options")));
  }

  /**
   * Inserts a row that recalls the messages with this ID. The recall can come too late, so the handler must still check
   * whether its work is wanted. A row cannot revoke a lease.
   */
  async recall(id: string, options: Record<string, never> = {}): Promise<void> {
    rejectUnknown(options);
    await this.#insert(recallRow(this.name, id));
  }

  /** Inserts a row that changes the due time of the messages with this ID. Like a recall, it can come too late. */
  async reschedule(id: string, options: DueTime): Promise<void> {
    const { delay, dueAt, calendar, ...rest } = record(options, "options");
    rejectUnknown(rest);
    await this.#insert(rescheduleRow(this.name, id, newTime(delay, dueAt, calendar)));
  }
}

/** A queue with several kinds of job, as the destination of outbox rows. */
export class OutboxJobs<Kinds> {
  readonly queue: OutboxQueue;

  /** @internal */
  constructor(queue: OutboxQueue) {
    this.queue = queue;
  }

  /** Inserts a row that publishes a job, with its data as JSON. See `Jobs.publish`. */
  async publish<Kind extends keyof Kinds & string>(
    kind: Kind,
    data: Kinds[Kind],
    options: Omit<MessageOptions, "kind"> = {},
  ): Promise<void> {
    await this.queue.publish(data, { ...record(options, "options"), kind });
  }
}

/** An exchange as the destination of outbox rows. */
export class OutboxExchange<T = unknown> {
  readonly name: string;
  readonly #insert: Insert;

  /** @internal */
  constructor(insert: Insert, name: string) {
    this.#insert = insert;
    this.name = name;
  }

  /**
   * Inserts a row that publishes a message. See `Exchange.publish`. If the message matches no queue, the relay moves
   * the row to the table `outbox_failed`.
   */
  async publish(data: T, options: MessageOptions & { routingKey?: string } = {}): Promise<void> {
    const { routingKey = "", ...rest } = record(options, "options");
    await insertPublish(this.#insert, encodeMessage(routingKey, data, rest, this.name));
  }
}

function insertPublish(insert: Insert, publish: PublishMessage): Promise<void> {
  if (publish.message) injectContext(publish.message.headers);
  return insert(publishRow(publish));
}
