// The conformance runner. See sdks/conformance/README.md for the protocol.

import assert from "node:assert/strict";
import { isUtf8 } from "node:buffer";
import { once } from "node:events";
import { createInterface } from "node:readline";
import {
  type CalendarInfo,
  type Client,
  connect,
  type DwellError,
  type Handlers,
  Jobs,
  type MessageContent,
  type Middleware,
  Outbox,
  type Published,
  type Queue,
  Reject,
  Retry,
  type SearchResult,
  Snooze,
} from "dwell-client";
import { AddUserRequest, SetPermissionRequest, UsersService } from "dwell-client/api";

// biome-ignore lint/suspicious/noExplicitAny: Operations are untyped JSON, which the client validates.
type Json = any;

interface Kinds {
  welcome: { to: string };
  invoice: { order: number };
}

const DURATIONS = new Set(
  "aging backoff dedupeWindow defaultDelay delay every idleTtl interval leaseTimeout maxWait messageTtl sessionTimeout timeout ttl wait within workingTime workTimeout".split(
    " ",
  ),
);
// Scenarios cause failures on purpose, so the client's warnings are expected.
const logger = { warn() {}, error() {} };
const clients = new Map<string, Client>();
const kept = new Map<string, Json>();

/** Converts an operation's arguments to the client's names and types. */
function convert(operation: Json): Json {
  const entries = Object.entries<Json>(operation).map(([key, value]) => {
    const name = key.replace(/_(.)/g, (_, letter) => letter.toUpperCase());
    if (DURATIONS.has(name)) return [name, Math.round(value * 1000)];
    if (name === "dueAt" || name === "expiresAt" || name === "startAt") return [name, new Date(value)];
    if (name === "withError") return ["error", value];
    if (name === "body") return ["data", value.startsWith("hex:") ? Buffer.from(value.slice(4), "hex") : value];
    if (name === "rateLimit" || name === "groupRateLimit") return [name, convert(value)];
    if (name === "calendar" && typeof value === "object") return [name, convert(value)];
    if (name === "message" || name === "consumer") return [name, kept.get(value)];
    return [name, value];
  });
  return Object.fromEntries(entries);
}

function messageJson(message: MessageContent | undefined): Json {
  if (!message) return null;
  const { body, ...properties }: Partial<MessageContent> = { ...message };
  return { ...properties, body: body && (isUtf8(body) ? body.toString() : `hex:${body.toString("hex")}`) };
}

function publishedJson(copies: Published[]): Json {
  const { duplicate = false, originalState = "", conflict, dueAt } = copies[0] ?? {};
  const effect = { conflict: conflict?.outcome ?? null, capped: conflict?.capped ?? false };
  const queues = copies.map(({ handle }) => handle.queue);
  return { queues, duplicate, originalState, dueAt: dueAt?.getTime() ?? null, ...effect };
}

function searchJson(result: SearchResult): Json {
  return { ...result, messages: result.messages.map(messageJson) };
}

function calendarJson({ definition, ...status }: Omit<CalendarInfo, "queues" | "schedules">): Json {
  return { ...definition, ...status };
}

/** Checks that an operation has no arguments left that the runner would ignore. */
function none(rest: object): undefined {
  if (Object.keys(rest).length > 0) throw new Error(`unknown arguments: ${Object.keys(rest)}`);
}

async function obey(queue: Queue, verdict: Json = {}): Promise<void> {
  if ("fail" in verdict) throw Object.assign(new Error(verdict.fail), { name: "RuntimeError" });
  if ("reject" in verdict) throw new Reject(verdict.reject);
  if ("retry" in verdict) throw new Retry(verdict.retry === null ? undefined : verdict.retry * 1000);
  if ("snooze" in verdict) throw new Snooze(verdict.snooze * 1000);
  while ("until_requeued" in verdict && (await queue.describe()).totals.requeued < verdict.until_requeued);
}

async function runWorker(queue: Queue, name: string, { verdicts = {}, kinds, middleware = [], ...rest }: Json) {
  const calls: string[] = [];
  const handlers: Handlers<Kinds> = {
    welcome: (job) => calls.push(`welcome ${job.data.to}`),
    invoice: (job) => calls.push(`invoice ${job.data.order}`),
  };
  const options = { name, middleware: middleware.map((label: string) => recorder(label, calls)), ...rest };

  const selected = Object.entries(handlers).filter(([kind]) => kinds?.includes(kind));
  const worker = kinds
    ? new Jobs<Json>(queue).work(Object.fromEntries(selected), options)
    : queue.work((message) => obey(queue, verdicts[message.text()]), options);
  kept.set(name, worker);
  await worker.done;
  return { calls };
}

function recorder(label: string, calls: string[]): Middleware {
  return async (_, next) => {
    calls.push(`enter ${label}`);
    try {
      await next();
    } catch (error) {
      calls.push(`fail ${label}`);
      throw error;
    }
    calls.push(`leave ${label}`);
  };
}

/** Answers with the statement that `write` runs on an outbox. */
async function outboxRow(schema: string | undefined, write: (outbox: Outbox) => Promise<void>): Promise<Json> {
  const statements: Json[] = [];
  const execute = async (sql: string, [row = ""]: string[]) => statements.push({ sql, row: JSON.parse(row) });
  try {
    await write(new Outbox(execute, { schema }));
  } catch (error) {
    assert.equal(statements.length, 0);
    throw error;
  }
  assert.equal(statements.length, 1);
  return statements[0];
}

async function run({ do: action, client: clientName = "client", as: name, ack, ...operation }: Json): Promise<Json> {
  const { queue: queueName, exchange, schedule, message, consumer, worker, ...options } = convert(operation);
  const keep = <T>(value: T): T => {
    if (name) kept.set(name, value);
    return value;
  };
  const delivered = async (received: Json) => {
    if (ack) await received?.ack();
    return messageJson(keep(received));
  };
  switch (action) {
    case "connect":
      return void clients.set(clientName, connect({ ...options, logger }));
    case "reset": {
      const closing = Array.from(clients.values(), (client) => client.close());
      clients.clear();
      kept.clear();
      return void (await Promise.all(closing));
    }
    case "consumer.next":
      return delivered(await consumer.next(options));
    case "consumer.close":
      return none(options) ?? consumer.close();
    case "message.ack":
      return none(options) ?? message.ack();
    case "message.nack":
      return message.nack(options);
    case "message.reject":
      return message.reject(options);
    case "message.reply": {
      const { data, ...rest } = options;
      return message.reply(data, rest);
    }
    case "message.requeue":
      return none(options) ?? message.requeue();
    case "message.snooze": {
      const { delay, ...rest } = options;
      return none(rest) ?? message.snooze(delay);
    }
    case "message.cancelled":
      return none(options) ?? void (message.signal.aborted || (await once(message.signal, "abort")));
    case "worker.stop":
      return none(options) ?? void kept.get(worker).close();
    case "outbox.publish": {
      const { schema, kind, data, ...rest } = options;
      return outboxRow(schema, (outbox) => {
        if (exchange !== undefined) return outbox.exchange(exchange).publish(data, { kind, ...rest });
        if (kind !== undefined) return outbox.jobs<Kinds>(queueName).publish(kind, data, rest);
        return outbox.queue(queueName).publish(data, rest);
      });
    }
    case "outbox.recall":
    case "outbox.reschedule": {
      const { schema, id, ...rest } = options;
      const method: "recall" | "reschedule" = action.split(".")[1];
      return outboxRow(schema, (outbox) => outbox.queue(queueName)[method](message ?? id, rest));
    }
  }
  const client = clients.get(clientName);
  if (!client) throw new Error(`client ${clientName} is not connected`);
  const queue = client.queue(queueName);
  switch (action) {
    case "close":
      return client.close();
    case "client.queues":
      return Array.fromAsync(client.queues(options));
    case "client.schedules":
      return Array.fromAsync(client.schedules(options));
    case "client.calendars":
      return Array.fromAsync(client.calendars(options), calendarJson);
    case "client.search":
      return searchJson(await client.search(options));
    case "queue.search":
      return searchJson(await queue.search(options));
    case "queue.declare":
      return void (await queue.declare(options));
    case "queue.update":
      return queue.update(options);
    case "queue.delete":
      return queue.delete(options);
    case "queue.describe":
      return none(options) ?? queue.describe();
    case "queue.publish": {
      const { data, ...rest } = options;
      return publishedJson([keep(await queue.publish(data, rest))]);
    }
    case "queue.call": {
      const { data, ...rest } = options;
      return messageJson(await queue.call(data, rest));
    }
    case "queue.publish_all": {
      const { bodies, ...rest } = options;
      const results = await queue.publishAll(bodies.map((data: string) => ({ data, ...rest })));
      return new Set(results.map(({ handle }) => handle.sequence)).size;
    }
    case "queue.receive":
      return delivered(await queue.receive(options));
    case "queue.consume":
      return void keep(await queue.consume(options));
    case "queue.recall":
    case "queue.reschedule":
    case "queue.expire":
    case "queue.retry": {
      const { id, ...rest } = options;
      const method: "recall" | "reschedule" | "expire" | "retry" = action.split(".")[1];
      const { outcome, outcomes, dueAt } = await queue[method](message ?? id, rest);
      const holdingQueues = outcomes.map((one) => one.holdingQueue ?? "");
      return { outcome, outcomes: outcomes.map((one) => one.outcome), holdingQueues, dueAt: dueAt?.getTime() ?? null };
    }
    case "queue.recall_matching":
      return queue.recallMatching(options);
    case "queue.expire_matching":
      return queue.expireMatching(options);
    case "queue.retry_matching":
      return queue.retryMatching(options);
    case "queue.move_matching":
      return queue.moveMatching(options);
    case "queue.get": {
      const { id, ...rest } = options;
      return none(rest) ?? (await queue.get(message ?? id)).map(messageJson);
    }
    case "queue.browse": {
      const found = [];
      for await (const stored of queue.browse(options)) found.push(messageJson(stored));
      return found;
    }
    case "queue.history": {
      const { id, ...rest } = options;
      return none(rest) ?? queue.history(message ?? id);
    }
    case "queue.forecast": {
      const { within, ...rest } = options;
      return none(rest) ?? queue.forecast(within);
    }
    case "job.publish": {
      const { kind, data, ...rest } = options;
      return publishedJson([keep(await new Jobs<Kinds>(queue).publish(kind, data, rest))]);
    }
    case "worker.run":
      return runWorker(queue, worker, options);
    case "transaction": {
      const { acks, messages, ...rest } = options;
      none(rest);
      const published = await client.transaction((transaction) => {
        for (const ack of acks) transaction.ack(kept.get(ack));
        for (const { queue, data, ...rest } of messages.map(convert)) {
          transaction.publish(client.queue(queue), data, rest);
        }
      });
      return published.length;
    }
    case "exchange.declare":
      return void (await client.exchange(exchange).declare(options));
    case "exchange.bind":
      return client.exchange(exchange).bind(queueName, options);
    case "exchange.publish": {
      const { data, ...rest } = options;
      return publishedJson(await client.exchange(exchange).publish(data, rest));
    }
    case "schedule.pause":
      return none(options) ?? client.schedule(schedule).pause();
    case "schedule.resume":
      return none(options) ?? client.schedule(schedule).resume();
    case "schedule.declare":
      return void (await client.schedule(schedule).declare(options));
    case "schedule.describe":
      return none(options) ?? client.schedule(schedule).describe();
    case "schedule.trigger":
      return none(options) ?? client.schedule(schedule).trigger();
    case "schedule.delete":
      return none(options) ?? client.schedule(schedule).delete();
    case "calendar.declare": {
      const { calendar, ...rest } = options;
      return void (await client.calendar(calendar).declare(rest));
    }
    case "calendar.describe": {
      const { calendar, ...rest } = options;
      return none(rest) ?? calendarJson(await client.calendar(calendar).describe());
    }
    case "calendar.preview": {
      const { calendar, ...rest } = options;
      return client.calendar(calendar).preview(rest);
    }
    case "calendar.delete": {
      const { calendar, ...rest } = options;
      return none(rest) ?? client.calendar(calendar).delete();
    }
  }
  const { user, password, read, write, ...rest } = options;
  const permission = { read, write };
  none(rest);
  switch (action) {
    case "user.add":
      return void (await client.call(UsersService.addUser, AddUserRequest.create({ user, password, permission })));
    case "user.set_permission":
      return void (await client.call(UsersService.setPermission, SetPermissionRequest.create({ user, permission })));
    case "user.remove":
      return void (await client.call(UsersService.removeUser, { user }));
  }
  throw new Error(`unsupported operation ${action}`);
}

function snakeCase(name: string): string {
  return name.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);
}

/** Converts a result to the scenarios' names and types. */
function toJson(value: Json): Json {
  if (value instanceof Date) return value.getTime();
  if (typeof value === "bigint") return Number(value);
  if (Array.isArray(value)) return value.map(toJson);
  if (!(value instanceof Object)) return value ?? null;
  const entries = Object.entries(value).map(([key, item]) => [snakeCase(key), key === "headers" ? item : toJson(item)]);
  return Object.fromEntries(entries);
}

function answer(line: string): void {
  const { number, ...operation } = JSON.parse(line);
  void run(operation)
    .then(
      (answer) => ({ answer: toJson(answer) }),
      ({ name, reason, message }: DwellError) => ({
        error: name,
        reason,
        text: message.replace(/`[\w.]+`/g, snakeCase),
      }),
    )
    .then((result) => process.stdout.write(`${JSON.stringify({ number, ...result })}\n`));
}

createInterface(process.stdin)
  .on("line", answer)
  .on("close", () => process.exit());
