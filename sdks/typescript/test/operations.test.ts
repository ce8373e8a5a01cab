// The parts of exchanges, transactions, replies and bulk operations that the conformance scenarios do not reach.

import assert from "node:assert/strict";
import { test } from "node:test";
import { FailedPrecondition, InvalidArgument, NoReply, OutcomeUnknown, type Transaction } from "dwell-client";
import { until, useServer } from "./support.js";

const namespace = useServer();

test("an exchange reports the result in each queue", async () => {
  const { client } = await namespace();
  const events = await client.exchange("events").declare({ kind: "fanout" });
  await assert.rejects(events.declare({ kind: "fanout", alternate: "x" }), /`events` has a different `alternate`/);
  for (const name of ["a", "b"]) await events.bind((await client.queue(name).declare()).name);
  await client.queue("a").publish("x", { dedupeId: "1" });
  const copies = await events.publish("x", { dedupeId: "1" });
  assert.deepEqual(Object.fromEntries(copies.map((copy) => [copy.handle.queue, copy.duplicate])), {
    a: true,
    b: false,
  });
  for (const name of ["a", "b"]) await events.unbind(name);
  assert.deepEqual(await events.publish("x", { mandatory: false }), []);
  await assert.rejects(
    client.transaction((tx) => tx.publish(events, "x")),
    { reason: "UNROUTABLE" },
  );
  await events.delete({ ifUnused: true });
});

test("a transaction stores nothing if its callback throws, it is misused or a queue is full", async () => {
  const client = (await namespace()).connect({ timeout: "1h" });
  const queue = await client.queue("jobs").declare({ messagesMax: 1 });
  let leaked: Transaction | undefined;
  const foreign = (await namespace()).client.queue("jobs");
  const failed = client.transaction((tx) => {
    leaked = tx;
    tx.publish(queue, "a");
    tx.publish(foreign, "b");
  });
  await assert.rejects(failed, InvalidArgument);
  assert.throws(() => leaked?.publish(queue, "a"), FailedPrecondition);
  const overflowing = client.transaction((tx) => ["a", "b"].map((data) => tx.publish(queue, data)));
  await assert.rejects(overflowing, { reason: "QUEUE_FULL" });
  assert.equal((await queue.describe()).ready, 0);
});

test("a worker does not settle a message that its transaction acknowledged", async (t) => {
  const log = t.mock.fn();
  const client = (await namespace()).connect({ logger: { warn() {}, error: log } });
  const queue = await client.queue("jobs").declare();
  await queue.publishAll(Array(3).fill({ data: "a" }));
  const worker = queue.work(
    (message) => {
      t.mock.method(message, "ack", log);
      return client.transaction((tx) => tx.ack(message));
    },
    { prefetch: 1 },
  );
  await until(async () => (await queue.describe()).totals.acknowledged === 3);
  await worker.close();
  assert.equal(log.mock.callCount(), 0);
});

test("a call ends when its reply queue is lost, its signal aborts or its client closes", async () => {
  const space = await namespace();
  const [queue, caller] = [await space.client.queue("sums").declare(), space.connect()];
  const call = (signal?: AbortSignal) => caller.queue("sums").call("a", { timeout: "1h", signal });
  const replyTo = async () => (await queue.receive({ wait: "1h" }))?.replyTo ?? "";
  const controller = new AbortController();
  await Promise.all([assert.rejects(call(), NoReply), replyTo().then((name) => space.client.queue(name).delete())]);
  await Promise.all([
    assert.rejects(call(controller.signal), OutcomeUnknown),
    replyTo().then(() => controller.abort()),
  ]);
  await Promise.all([assert.rejects(call(), OutcomeUnknown), replyTo().then(() => caller.close())]);
});

test("reads and bulk operations cover more than one page", async () => {
  const queue = await (await namespace()).client.queue("jobs").declare();
  await queue.publishAll(Array(1100).fill({ data: "a", id: "x" }));
  await queue.publish("b", { headers: { keep: "yes" } });
  assert.equal((await queue.get("x")).length, 1100);
  assert.equal((await queue.rescheduleMatching({ absentHeaders: ["keep"], delay: "1h" })).mutated, 1100);
  const states = [];
  for await (const stored of queue.browse()) {
    assert.throws(() => stored.data, FailedPrecondition);
    states.push(stored.state);
  }
  assert.deepEqual(states, [...Array(1100).fill("scheduled"), "ready"]);
  const onProgress = () => assert.fail("from the callback");
  await assert.rejects(queue.recallMatching({ all: true, dryRun: true, onProgress }), /from the callback/);
  await assert.rejects(queue.recallMatching({ dueFrom: new Date(0) }), /InvalidArgument: `dueFrom`/);
  assert.equal((await queue.expireMatching({ state: "ready" })).mutated, 1);
});

test("search and bulk operations cover all queues", async () => {
  const { client } = await namespace();
  const [jobs, mails] = [await client.queue("jobs").declare(), await client.queue("mails").declare()];
  await jobs.publish("x".repeat(300), { id: "42/a" });
  await jobs.publish("other", { id: "43/a" });
  await mails.publish("short", { id: "42/b", delay: "1h" });
  const customer = { idPrefix: "42/" };
  const found = await client.search({ ...customer, limit: 1 });
  assert.deepEqual([found.messages.length, found.matched, found.counts.scheduled], [1, 2, 1]);
  assert.equal((await mails.search()).messages[0]?.data, "short");
  const [large] = (await jobs.search(customer)).messages;
  assert.equal(large?.bodyPreview.length, 256);
  assert.throws(() => large?.data, FailedPrecondition);
  await assert.rejects(client.queue("").search(), InvalidArgument);
  await assert.rejects(client.queue("").recallMatching(customer), InvalidArgument);
  assert.equal((await client.rescheduleMatching({ ...customer, delay: "2h" })).mutated, 2);
  assert.equal((await client.recallMatching(customer)).mutated, 2);
  assert.equal((await client.expireMatching({ idPrefix: "4" })).mutated, 1);
});

test("an error group leads to attempts and a retry", async () => {
  const { client } = await namespace();
  const dead = await client.queue("dead").declare();
  const jobs = await client.queue("jobs").declare({ deadLetter: "dead" });
  for (const id of ["1", "2"]) {
    await jobs.publish("x", { id });
    await (await jobs.receive())?.reject({ error: `order ${id} declined` });
  }
  const [group] = (await client.errorGroups()).groups;
  assert.ok(group);
  assert.deepEqual([group.queue, group.pattern, group.messages], ["dead", "order * declined", 2]);
  assert.deepEqual((await jobs.errorGroups()).groups, []);
  const [first, last] = (await dead.jobHistory(group.latestHandle)).stages;
  assert.equal(first?.events.find(({ kind }) => kind === "failed")?.error, group.latest.error);
  assert.deepEqual(last?.lastFailure, group.latest);
  assert.equal((await client.retryMatching({ errorGroup: group.latest.errorGroup })).mutated, 2);
  assert.equal((await jobs.jobHistory("1")).stages.length, 3);
});
