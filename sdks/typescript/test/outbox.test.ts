// The conformance scenarios check the statements. These tests run them in PostgreSQL, and relay the rows.

import assert from "node:assert/strict";
import { after, before, beforeEach, test } from "node:test";
import { trace } from "@opentelemetry/api";
import { NodeTracerProvider } from "@opentelemetry/sdk-trace-node";
import { InvalidArgument, Outbox, type Queue } from "dwell-client";
import { Client as Connection } from "pg";
import { START, useServer } from "./support.js";

const namespace = useServer();
const url = process.env.TEST_DATABASE_URL;
const relay = { outbox: url, outboxSchema: "options" };
const connection = new Connection(url);
const outbox = new Outbox((sql, parameters) => connection.query(sql, parameters), { schema: "options" });

const minutes = (count: number) => new Date(START.getTime() + count * 60_000);
const getOne = async (queue: Queue, id: string) => (await queue.get(id))[0] ?? assert.fail();

before(async () => {
  await connection.connect();
  await connection.query(
    "CREATE ROLE app; GRANT USAGE ON SCHEMA options TO app; GRANT INSERT ON options.outbox TO app",
  );
});
beforeEach(() => connection.query("RESET ROLE; TRUNCATE options.outbox; SET ROLE app"));
after(() => connection.end());

test("only committed rows are applied", async () => {
  const space = await namespace();
  const queue = await space.client.queue("jobs").declare();
  const jobs = outbox.queue("jobs");

  await connection.query("BEGIN");
  for (const id of ["kept", "recalled", "moved"]) await jobs.publish("a", { id, delay: "10m" });
  await jobs.recall("recalled");
  await jobs.reschedule("moved", { delay: "20m" });
  await connection.query("COMMIT");

  await connection.query("BEGIN");
  await jobs.publish("a", { id: "rolled back" });
  await jobs.recall("kept");
  await connection.query("ROLLBACK");

  await space.advance(0, relay);
  const stored = await Array.fromAsync(queue.browse(), ({ id, dueAt }) => [id, dueAt]);
  assert.deepEqual(stored, [
    ["kept", minutes(10)],
    ["moved", minutes(20)],
  ]);
});

test("every option of a publish arrives, with the trace context", async () => {
  new NodeTracerProvider().register();
  const space = await namespace();
  const queue = await space.client.queue("jobs").declare();
  await (await space.client.exchange("events").declare({ kind: "topic" })).bind("jobs", { routingKey: "sold.*" });
  // START is a Tuesday.
  const weekly = [{ days: ["tuesday", "wednesday"], start: "09:00", end: "17:00" }] as const;
  await space.client.calendar("office").declare({ weekly });
  const jobs = outbox.queue("jobs");

  const body = Buffer.from([0, 255, 92, 39]);
  const properties = { contentType: "image/png", correlationId: "c", replyTo: "r", priority: 3, group: "g" };
  const timing = { dueAt: minutes(5), expiresAt: minutes(6) };
  const { traceId, spanId } = await trace.getTracer("test").startActiveSpan("checkout", async (span) => {
    await jobs.publish(body, { id: "all", headers: { note: 'Zoë\'s "\\"' }, ...properties, ...timing });
    return span.spanContext();
  });
  await jobs.publish("a", { id: "unique", dedupeId: "d", unique: true });
  await jobs.publish("old", { id: "capped", delay: "1m", onConflict: "replace", maxWait: "2m" });
  await jobs.publish("a", { id: "ttl", ttl: "30s" });
  await jobs.publish("a", { id: "hours", calendar: { name: "office", timeZone: "Europe/Vienna", workingTime: "1h" } });
  await jobs.publish("a", { id: "days", calendar: { name: "office", workingDays: 1 } });
  await outbox.exchange("events").publish("a", { id: "routed", routingKey: "sold.chair" });
  await space.advance(0, relay);

  const all = await getOne(queue, "all");
  const headers = { note: 'Zoë\'s "\\"', traceparent: `00-${traceId}-${spanId}-01` };
  assert.partialDeepStrictEqual({ ...all }, { body, headers, ...properties, ...timing });
  assert.deepEqual((await getOne(queue, "ttl")).expiresAt, minutes(0.5));
  assert.deepEqual((await getOne(queue, "hours")).dueAt, minutes(9 * 60));
  assert.deepEqual((await getOne(queue, "days")).dueAt, minutes((24 + 9) * 60));
  assert.partialDeepStrictEqual(
    { ...(await getOne(queue, "routed")) },
    { exchange: "events", routingKey: "sold.chair" },
  );

  await space.advance("45s");
  await jobs.publish("new", { id: "capped", delay: "90s", onConflict: "replace", maxWait: "2m" });
  await space.advance(0, relay);
  const capped = await getOne(queue, "capped");
  assert.deepEqual([capped.data, capped.dueAt], ["new", minutes(2)]);

  // Unlike a plain `dedupeId`, a unique one is free again once its message has left.
  const repeat = async () => (await queue.publish("a", { dedupeId: "d", unique: true })).duplicate;
  assert.equal(await repeat(), true);
  await queue.recall("unique");
  assert.equal(await repeat(), false);
});

test("a row without its queue fails the advance", async () => {
  await outbox.queue("mials").publish("a");
  await assert.rejects((await namespace()).advance(0, relay), { name: "DwellError", message: /mials/ });
});

test("a value that a row cannot hold is refused, not dropped", async () => {
  const jobs = outbox.queue("jobs");
  await assert.rejects(jobs.recall({ namespace: "default", queue: "jobs", sequence: 1 } as never), InvalidArgument);
  await assert.rejects(jobs.publish("a", { calendar: "" }), InvalidArgument);
  await assert.rejects(jobs.publish("a", { ttl: 0 }), /invalid outbox row: `ttl`/);
});
