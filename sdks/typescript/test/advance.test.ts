import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { test } from "node:test";
import { InvalidArgument, LeaseLost, type Message } from "dwell-client";
import { START, useServer } from "./support.js";

const namespace = useServer();
const logger = { warn() {}, error() {} };

test("workers run every attempt and follow-up at its due time, and are then stopped", async () => {
  const space = await namespace();
  const client = space.connect({ logger });
  const charges = await client.queue<number>("charges").declare({ backoff: "1h" });
  const mails = await client.queue<string>("mails").declare();
  await charges.publish(42);

  const hours: number[] = [];
  const record = async () => hours.push(((await space.now()).getTime() - START.getTime()) / 3_600_000);
  const charge = async ({ attempt }: Message<number>) => {
    await record();
    if (attempt < 3) throw new Error("declined");
    await mails.publish("paid", { delay: "22h" });
  };
  await space.advance("1d", { workers: [() => charges.work(charge), () => mails.work(record)] });

  assert.deepEqual(hours, [0, 1, 2, 24]);
  assert.equal((await charges.describe()).consumers, 0);
});

test("a push endpoint in the test's process answers during an advance", async (t) => {
  const endpoint = createServer((_, response) => response.end()).listen(0, "127.0.0.1");
  t.after(() => endpoint.close());
  await once(endpoint, "listening");
  const space = await namespace();
  const url = `http://127.0.0.1:${(endpoint.address() as AddressInfo).port}`;
  const hooks = await space.client.queue("hooks").declare({ push: { url } });
  await hooks.publish("a", { delay: "1h" });

  await space.advance("1h");
  assert.partialDeepStrictEqual(await hooks.describe(), { scheduled: 0, ready: 0, leased: 0 });
});

test("a handler that hangs fails the advance, and is given up", async () => {
  const space = await namespace();
  const queue = await space.connect({ logger }).queue("stuck").declare();
  await queue.publish("a");
  const started = Promise.withResolvers<AbortSignal>();
  const start = async () => {
    const worker = queue.work(({ signal }) => new Promise(() => started.resolve(signal)));
    await started.promise;
    return worker;
  };

  await assert.rejects(space.advance("1h", { workers: [start], timeout: "1s" }), { name: "DwellError" });
  assert.ok((await started.promise).reason instanceof LeaseLost);
});

test("a handler that hangs after settling its message fails the advance too", async () => {
  const space = await namespace();
  const queue = await space.connect({ logger }).queue("stuck").declare();
  await queue.publish("a");
  const start = () => queue.work((message) => message.ack().then(() => new Promise(() => {})));

  await assert.rejects(space.advance(0, { workers: [start], timeout: "1s" }), { name: "DwellError" });
});

test("the error that stops a worker is thrown", async () => {
  const space = await namespace();
  await space.client.queue("jobs").declare();
  await space.client.queue("jobs").publish("a");
  // This worker never empties the queue, so only its error can end the advance.
  const elsewhere = (await namespace()).connect({ logger });

  const advancing = space.advance("1h", { workers: [() => elsewhere.queue("jobs").work(() => {})] });
  await assert.rejects(advancing, { name: "NotFound", reason: "QUEUE_NOT_FOUND" });
});

test("options that would be ignored are refused", async () => {
  const space = await namespace();
  for (const options of [{ outboxSchema: "shop" }, { outbox: "" }, { worker: [] }, { workers: [{}] }]) {
    await assert.rejects(space.advance(0, options as never), InvalidArgument);
  }
});

test("a function that does not return its worker is refused", async () => {
  const space = await namespace();
  const advancing = space.advance(0, { workers: [() => {}] } as never);
  await assert.rejects(advancing, { name: "InvalidArgument", message: /`workers\[0\]` must return the worker/ });
});
