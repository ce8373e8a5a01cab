import assert from "node:assert/strict";
import { test } from "node:test";
import { connect, NotFound, PublishAllError } from "dwell-client";
import { until, useServer } from "./support.js";

const namespace = useServer();

async function* oneMessageThenIdle() {
  yield { data: "a" };
  await Promise.withResolvers<void>().promise;
}

test("publishAll reports a failure while its source is idle", async () => {
  const missing = (await namespace()).client.queue("missing");
  const isNotFound = (error: unknown) => error instanceof PublishAllError && error.cause instanceof NotFound;
  await assert.rejects(missing.publishAll(oneMessageThenIdle()), isNotFound);
});

test("publishAll can be aborted while its source is idle", async () => {
  const queue = await (await namespace()).client.queue("jobs").declare();
  const controller = new AbortController();
  const publishing = queue.publishAll(oneMessageThenIdle(), { signal: controller.signal });
  await until(async () => (await queue.describe()).ready === 1);
  controller.abort();
  await assert.rejects(publishing, PublishAllError);
});

test("close does not wait for the retries of aborted calls", async () => {
  const controller = new AbortController();
  // The warning about the outage shows that the calls are being retried.
  const logger = { ...console, warn: () => controller.abort() };
  const client = connect({ servers: "localhost:1", timeout: "1h", logger });
  const [queue, { signal }] = [client.queue("jobs"), controller];
  await Promise.all([queue.publish("a", { signal }), queue.receive({ signal })].map((call) => assert.rejects(call)));
  await client.close();
});
