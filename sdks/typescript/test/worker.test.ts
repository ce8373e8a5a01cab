import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { trace } from "@opentelemetry/api";
import { NodeTracerProvider } from "@opentelemetry/sdk-trace-node";
import { LeaseLost, runUntilSignal, Snooze } from "dwell-client";
import { START, until, useServer } from "./support.js";

const namespace = useServer();
const logger = { warn() {}, error() {} };

test("a handler runs in the publisher's trace after a delay", async () => {
  new NodeTracerProvider().register();
  const space = await namespace();
  const queue = await space.client.queue("jobs").declare();
  const published = await trace.getTracer("test").startActiveSpan("checkout", async (span) => {
    await queue.publish("a", { delay: "30d" });
    return span.spanContext().traceId;
  });
  const seen = Promise.withResolvers<string | undefined>();
  queue.work(() => seen.resolve(trace.getActiveSpan()?.spanContext().traceId));
  await space.advance("30d");
  assert.equal(await seen.promise, published);
});

test("revoking a message aborts its handler's signal", async () => {
  const queue = await (await namespace()).client.queue("jobs").declare();
  const started = Promise.withResolvers<void>();
  const worker = queue.work(async ({ signal }) => {
    started.resolve();
    await once(signal, "abort");
    signal.throwIfAborted();
  });
  const failed = once(worker, "failed");
  await queue.publish("a", { id: "x" });
  await started.promise;
  assert.equal((await queue.recall("x", { revoke: true })).outcome, "revoked");
  assert.ok((await failed)[1] instanceof LeaseLost);
});

test("a worker runs `concurrency` handlers, and finishes them on SIGTERM", async () => {
  const queue = await (await namespace()).client.queue("jobs").declare();
  await queue.publishAll(Array(5).fill({ data: "a" }));
  const [full, release] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  let running = 0;
  const handler = () => {
    if (++running === 3) full.resolve();
    return release.promise;
  };
  const stopped = runUntilSignal(queue.work(handler, { concurrency: 3 }));
  await full.promise;
  await until(async () => (await queue.describe()).leased === 5);
  process.kill(process.pid, "SIGTERM");
  await until(async () => (await queue.describe()).ready === 2);
  release.resolve();
  await stopped;
  assert.deepEqual([running, (await queue.describe()).totals.acknowledged], [3, 3]);
});

test("a failure uses the queue's backoff, and a long error is truncated", async () => {
  const queue = await (await namespace()).connect({ logger }).queue("jobs").declare({ backoff: "1h" });
  await queue.publish("a", { id: "x" });
  queue.work(() => Promise.reject(new Error("€".repeat(5000))));
  await until(async () => (await queue.describe()).scheduled === 1);
  const event = (await queue.history("x")).events.at(-1);
  assert.equal(event?.error, `Error: ${"€".repeat(339)}`);
  assert.match(event.stackTrace, /worker\.test\.js/);
  assert.ok(event.worker.endsWith(`:${process.pid}`));
  assert.deepEqual(event.dueAt, new Date(START.getTime() + 3_600_000));
});

test("a snooze that the server refuses counts as a failure", async () => {
  const queue = await (await namespace()).connect({ logger }).queue("jobs").declare();
  await queue.publish("a", { id: "x" });
  queue.work(() => Promise.reject(new Snooze("9999d")));
  await until(async () => (await queue.describe()).scheduled === 1);
  assert.match((await queue.history("x")).events.at(-1)?.error ?? "", /^InvalidArgument/);
});

test("a worker that is waiting for the cluster can be closed", async () => {
  const warned = Promise.withResolvers<string>();
  const client = (await namespace()).connect({
    servers: "127.0.0.1:1",
    timeout: 100,
    logger: { ...logger, warn: warned.resolve },
  });
  const worker = client.queue("jobs").work(() => {});
  assert.match(await warned.promise, /check that a node is running/);
  await worker.close();
  await worker.done;
});

test("a failure records its causes, stack trace and worker, and the log names the message ID", async () => {
  const logged = Promise.withResolvers<string>();
  const client = (await namespace()).connect({ logger: { ...logger, error: logged.resolve } });
  const queue = await client.queue("jobs").declare();
  await queue.publish("a", { id: "order-7" });
  const refused = Object.assign(new Error("refused \ud800"), { password: "hunter2" });
  refused.cause = new TypeError("fetch failed", { cause: new AggregateError([refused]) });
  const worker = queue.work(() => Promise.reject(refused.cause), { name: "mailer-1" });
  assert.match(await logged.promise, /attempt 1 at message "order-7"/);
  await worker.close();
  const event = (await queue.history("order-7")).events.at(-1);
  assert.equal(event?.error, "TypeError: fetch failed: AggregateError: Error: refused \ufffd");
  assert.match(event.stackTrace, /^TypeError: fetch failed\n +at .*\nCaused by: Error: refused/s);
  assert.doesNotMatch(event.stackTrace, /hunter2/);
  assert.deepEqual([event.worker, event.dueAt], ["mailer-1", new Date(START.getTime() + 1000)]);
});

test("after `shutdownTimeout`, a stuck handler is aborted and its message is requeued without an attempt", async () => {
  const queue = await (await namespace()).connect({ logger }).queue("jobs").declare();
  await queue.publish("a", { id: "x" });
  const [started, controller] = [Promise.withResolvers<AbortSignal>(), new AbortController()];
  const options = { shutdownTimeout: 1, signal: controller.signal };
  const worker = queue.work(({ signal }) => new Promise(() => started.resolve(signal)), options);
  const signal = await started.promise;
  controller.abort();
  await worker.done;
  assert.ok(signal.reason instanceof LeaseLost);
  const [stored] = await queue.get("x");
  assert.deepEqual([stored?.state, stored?.attempt], ["ready", 0]);
  assert.equal((await queue.recall("x")).outcome, "revoked");
});
