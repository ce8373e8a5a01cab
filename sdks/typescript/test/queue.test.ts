import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { InvalidArgument, NotFound, PublishAllError, QueueFull, ResourceExhausted, Unavailable } from "dwell-client";
import { DescribeQueueRequest, QueuesService } from "dwell-client/api";
import { START, until, useServer } from "./support.js";

const namespace = useServer();

test("data keeps its type", async () => {
  const queue = await (await namespace()).client.queue("jobs").declare();
  for (const data of [{ a: [1] }, "42", '{"a":1}', 42, null]) {
    await queue.publish(data);
    assert.deepEqual((await queue.receive())?.data, data);
  }
});

test("data is decoded JSON or an error, whatever the publisher's content type", async () => {
  const queue = await (await namespace()).client.queue("jobs").declare();
  const receive = async (body: Buffer, contentType: string) => {
    await queue.publish(body, { contentType });
    return queue.receive();
  };
  const [json, binary] = [Buffer.from('{"order":1}'), Buffer.from([34, 255, 34])];
  for (const type of ["", "application/octet-stream", "text/json"]) {
    assert.deepEqual((await receive(json, type))?.data, { order: 1 });
  }
  const [mislabeled, bytes] = [await receive(json, "text/plain"), await receive(binary, "")];
  assert.throws(() => mislabeled?.data, /InvalidBody: the body is JSON, but its content type is "text\/plain"/);
  assert.throws(() => bytes?.data, /InvalidBody: the body \(3 bytes, no content type\) is not JSON/);
  assert.deepEqual([mislabeled?.json(), bytes?.body], [{ order: 1 }, binary]);
});

test("a call that the server does not know is not retried", async () => {
  const { client } = await namespace();
  const method = { ...QueuesService.describeQueue, path: "/dwell.v1.Queues/FromANewerVersion" };
  await assert.rejects(client.call(method, DescribeQueueRequest.create()), {
    name: "ServerError",
    reason: "UNSUPPORTED",
  });
});

test("namespaces have separate queues, handles and clocks", async () => {
  const [one, two] = [await namespace(), await namespace()];
  const published = await (await one.client.queue("jobs").declare()).publish("a", { delay: "1h" });
  await assert.rejects(two.client.queue("jobs").describe(), NotFound);
  await assert.rejects(two.client.queue("jobs").recall(published), InvalidArgument);
  await two.advance("1h");
  assert.deepEqual([await one.now(), await two.now()], [START, new Date(START.getTime() + 3_600_000)]);
  const saved = JSON.parse(JSON.stringify(published.handle));
  assert.equal((await one.client.queue("jobs").recall(saved)).outcome, "done");
});

test("a recall by ID covers more than one page", async () => {
  const queue = await (await namespace()).client.queue("jobs").declare();
  await queue.publishAll(Array.from({ length: 1200 }, () => ({ data: "a", id: "x" })));
  const { outcome, outcomes } = await queue.recall("x");
  assert.deepEqual([outcome, outcomes.length, (await queue.describe()).ready], ["done", 1200, 0]);
});

test("the publish buffer is bounded, and publishAll stays within it", async () => {
  const queue = await (await namespace()).connect({ publishBufferBytes: 100_000 }).queue("jobs").declare();
  const data = Buffer.alloc(60_000);
  const first = queue.publish(data);
  await assert.rejects(queue.publish(data), ResourceExhausted);
  await first;
  assert.equal((await queue.publishAll(Array(50).fill({ data }))).length, 50);
  assert.equal((await queue.publishAll(Array(500).fill({ data: data.subarray(0, 5000) }))).length, 500);
});

test("publishAll stops reading after a failure and reports each outcome", async () => {
  const queue = await (await namespace()).client.queue("jobs").declare({ messagesMax: 2 });
  function* endless() {
    for (;;) yield { data: "a" };
  }
  const error = await queue.publishAll(endless()).catch((error) => error);
  assert.ok(error instanceof PublishAllError && error.cause instanceof QueueFull);
  const statuses = error.results.map((result) => result.status);
  assert.deepEqual(statuses.slice(0, 3), ["fulfilled", "fulfilled", "rejected"]);
});

test("a publish that is aborted before it is sent stores nothing", async () => {
  const queue = await (await namespace()).client.queue("jobs").declare();
  const controller = new AbortController();
  const aborted = queue.publish("a", { signal: controller.signal });
  controller.abort();
  await assert.rejects(aborted, { name: "AbortError" });
  await queue.publish("b");
  assert.equal((await queue.receive())?.data, "b");
});

test("a publish that is aborted in flight has an unknown outcome", async () => {
  const queue = await (await namespace()).client.queue("jobs").declare();
  const controller = new AbortController();
  const publishes = Array.from({ length: 20 }, () => queue.publish("a", { signal: controller.signal }));
  await setImmediate();
  controller.abort();
  await Promise.all(publishes.map((publish) => assert.rejects(publish, { name: "OutcomeUnknown" })));
  await until(async () => (await queue.describe()).ready === 20);
});

test("an aborted receive returns its message without counting an attempt", async () => {
  const queue = await (await namespace()).client.queue("jobs").declare();
  await queue.publish("a");
  const controller = new AbortController();
  const aborted = queue.receive({ wait: "1m", signal: controller.signal });
  controller.abort();
  await assert.rejects(aborted, { name: "AbortError" });
  await until(async () => (await queue.describe()).totals.requeued === 1);
  assert.equal((await queue.receive())?.attempt, 1);
});

test("aborting a consumer ends its loop after the current message", async () => {
  const queue = await (await namespace()).client.queue("jobs").declare();
  await queue.publishAll([{ data: "a" }, { data: "b" }]);
  const controller = new AbortController();
  for await (const message of await queue.consume({ signal: controller.signal })) {
    controller.abort();
    await message.ack();
  }
  const next = await queue.receive();
  assert.deepEqual([next?.data, next?.attempt], ["b", 1]);
});

test("an on-demand consumer that stops waiting does not keep later messages", async () => {
  const queue = await (await namespace()).client.queue("jobs").declare({ concurrencyMax: 5 });
  const consumer = await queue.consume();
  assert.equal(await consumer.next({ timeout: 0 }), undefined);
  await queue.publish("a");
  const received = await queue.receive({ wait: "1m" });
  assert.equal(received?.attempt, 1);
  await received.requeue();
  assert.equal((await consumer.next())?.data, "a");
});

test("a consumer's message is cancelled when the consumer closes", async () => {
  const queue = await (await namespace()).client.queue("jobs").declare();
  await queue.publish("a");
  const consumer = await queue.consume();
  const message = await consumer.next();
  assert.ok(message);
  await Promise.all([once(message.signal, "abort"), consumer.close()]);
  await assert.rejects(message.ack(), { name: "LeaseLost" });
});

test("closing a client completes pending publishes and fails later ones", async () => {
  const space = await namespace();
  const client = space.connect();
  const queue = await client.queue("jobs").declare();
  await Promise.all([queue.publish("a"), client.close()]);
  await assert.rejects(queue.publish("b"), Unavailable);
  assert.equal((await space.client.queue("jobs").describe()).ready, 1);
});

test("a conflicting declaration names the option, both values and the version that resolves it", async () => {
  const queue = await (await namespace()).client.queue("jobs").declare({ workTimeout: "3s" });
  const message = /`workTimeout` 3s, .* 5s; .*`version: 1`/;
  await assert.rejects(queue.declare({ workTimeout: "5s" }), { reason: "QUEUE_CONFLICT", message });
  await queue.declare({ workTimeout: "5s", version: 1 });
  await queue.declare({ workTimeout: "3s" });
  assert.equal((await queue.describe()).version, 1);
  await assert.rejects(queue.update({ priorityMax: 1 }), { reason: "SETTING_IMMUTABLE", message: /^`priorityMax`/ });
});

test("a push queue posts signed requests", async (t) => {
  const server = createServer((_, response) => response.end());
  t.after(() => server.close().closeAllConnections());
  await once(server.listen(0, "127.0.0.1"), "listening");
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/hooks`;
  const { client } = await namespace();
  const hooks = await client.queue("hooks").declare({ push: { url, secret: `whsec_${"A".repeat(32)}` } });
  const [[request]] = await Promise.all([once(server, "request"), hooks.publish("x")]);
  assert.match(request.headers["webhook-signature"], /^v1,/);
});

test("a listing covers more than one page", async () => {
  const { client } = await namespace();
  const names = Array.from({ length: 101 }, (_, index) => `jobs-${1000 + index}`);
  await Promise.all([...names, "mails"].map((name) => client.queue(name).declare()));
  assert.deepEqual(await Array.fromAsync(client.queues({ prefix: "jobs-" }), ({ name }) => name), names);
});
