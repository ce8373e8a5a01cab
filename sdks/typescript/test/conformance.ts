// The conformance runner. See sdks/conformance/README.md for the protocol.

import { isUtf8 } from "node:buffer";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { type Client, connect, type Message, type Queue, Reject, Retry, Snooze } from "dwell-client";
import { AddUserRequest, SetPermissionRequest, UsersService } from "dwell-client/api";

// biome-ignore lint/suspicious/noExplicitAny: Operations are untyped JSON, which the client validates.
type Json = any;

const DURATIONS = new Set(
  "aging backoff dedupeWindow defaultDelay delay every idleTtl interval leaseTimeout maxWait messageTtl sessionTimeout timeout ttl wait within workTimeout".split(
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
    if (name === "dueAt") return [name, new Date(value)];
    if (name === "body") return ["data", value.startsWith("hex:") ? Buffer.from(value.slice(4), "hex") : value];
    if (name === "rateLimit" || name === "groupRateLimit") return [name, convert(value)];
    if (name === "message" || name === "consumer") return [name, kept.get(value)];
    return [name, value];
  });
  return Object.fromEntries(entries);
}

function messageJson(message: Message | undefined): Json {
  if (!message) return null;
  const { body, id, headers, priority, group, attempt, exchange, key, deaths } = message;
  return {
    ...{ id, headers, priority, group, attempt, exchange, key, deaths },
    body: isUtf8(body) ? message.text() : `hex:${body.toString("hex")}`,
    content_type: message.contentType,
    correlation_id: message.correlationId,
    reply_to: message.replyTo,
    due_at: message.dueAt.getTime(),
  };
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

async function run({ do: action, client: clientName = "client", as: name, ...operation }: Json): Promise<Json> {
  const { queue: queueName, schedule, message, consumer, worker, ...options } = convert(operation);
  const keep = <T>(value: T): T => {
    if (name) kept.set(name, value);
    return value;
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
      return messageJson(keep(await consumer.next(options)));
    case "consumer.close":
      return none(options) ?? consumer.close();
    case "message.ack":
      return none(options) ?? message.ack();
    case "message.nack":
      return message.nack(options);
    case "message.reject": {
      const { reason, ...rest } = options;
      return none(rest) ?? message.reject(reason);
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
  }
  const client = clients.get(clientName);
  if (!client) throw new Error(`client ${clientName} is not connected`);
  const queue = client.queue(queueName);
  switch (action) {
    case "close":
      return client.close();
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
      const { handle, duplicate, originalState, conflict } = keep(await queue.publish(data, rest));
      const effect = { conflict: conflict?.outcome ?? null, capped: conflict?.capped ?? false };
      return { queues: [handle.queue], duplicate, original_state: originalState ?? "", ...effect };
    }
    case "queue.publish_all": {
      const { bodies, ...rest } = options;
      const results = await queue.publishAll(bodies.map((data: string) => ({ data, ...rest })));
      return new Set(results.map(({ handle }) => handle.sequence)).size;
    }
    case "queue.receive":
      return messageJson(keep(await queue.receive(options)));
    case "queue.consume":
      return void keep(await queue.consume(options));
    case "queue.recall":
    case "queue.reschedule": {
      const { id, ...rest } = options;
      const { outcome, outcomes } = await queue[action === "queue.recall" ? "recall" : "reschedule"](
        message ?? id,
        rest,
      );
      return { outcome, outcomes: outcomes.map((one) => one.outcome) };
    }
    case "queue.retry": {
      const { id, ...rest } = options;
      const { outcome, outcomes } = await queue.retry(id, rest);
      return { outcome, outcomes: outcomes.map((one) => one.outcome) };
    }
    case "queue.history": {
      const { id, ...rest } = options;
      return none(rest) ?? queue.history(message ?? id);
    }
    case "queue.forecast": {
      const { within, ...rest } = options;
      return none(rest) ?? queue.forecast(within);
    }
    case "worker.run": {
      const { verdicts = {}, ...rest } = options;
      const started = queue.work((message) => obey(queue, verdicts[message.text()]), rest);
      kept.set(worker, started);
      return started.done;
    }
    case "schedule.declare":
      return void (await client.schedule(schedule).declare(options));
    case "schedule.trigger":
      return none(options) ?? client.schedule(schedule).trigger();
    case "schedule.delete":
      return none(options) ?? client.schedule(schedule).delete();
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

/** Converts parameter names in an error message to the scenarios' naming style. */
function snakeCase(text: string): string {
  return text.replace(/`[\w.]+`/g, (name) => name.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`));
}

function answer(line: string): void {
  const { number, ...operation } = JSON.parse(line);
  void run(operation)
    .then(
      (answer) => ({ answer: answer ?? null }),
      (error: Error) => ({ error: error.name, text: snakeCase(error.message) }),
    )
    .then((result) => process.stdout.write(`${JSON.stringify({ number, ...result })}\n`));
}

createInterface(process.stdin)
  .on("line", answer)
  .on("close", () => process.exit());
