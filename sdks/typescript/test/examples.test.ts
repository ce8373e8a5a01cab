import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { type TestContext, test } from "node:test";
import { until, useServer } from "./support.js";

const namespace = useServer();

function start(t: TestContext, name: string, env: NodeJS.ProcessEnv) {
  const path = join(__dirname, "examples", `${name}.mjs`);
  const child = spawn(process.execPath, [path], { env, stdio: ["ignore", "pipe", "inherit"] });
  t.after(() => child.kill("SIGKILL"));
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]();
  return { child, readLine: async () => (await lines.next()).value ?? assert.fail(`${name} has exited`) };
}

// Between two lines of output, one message waits for the clock.
for (const [name, queue, first, ...rest] of [
  ["order-timeout", "timeouts", "shipped order-7", "cancelled order-8"],
  ["retries", "invoices", "the mail server is down", "sent to ada@example.com"],
  ["jobs", "reindex", "saved two drafts", "the index is busy", "indexed draft 2"],
  ["nightly", "batches", "running backup"],
] as const) {
  test(`the ${name} example works until it is signalled`, async (t) => {
    const server = await namespace();
    const { child, readLine } = start(t, name, server.env);
    assert.equal(await readLine(), first);
    for (const line of rest) {
      await until(async () => (await server.client.queue(queue).describe()).scheduled > 0);
      await server.advance("2s");
      assert.equal(await readLine(), line);
    }
    child.kill();
    assert.deepEqual(await once(child, "exit"), [0, null]);
  });
}

test("the webhook example accepts only signed requests", async (t) => {
  const secret = `whsec_${"A".repeat(32)}`;
  const { readLine } = start(t, "webhook", { PORT: "0", WEBHOOK_SECRET: secret });
  const url = await readLine();
  assert.equal((await fetch(url, { method: "POST", body: '{"body_base64": ""}' })).status, 401);
  const hooks = await (await namespace()).client.queue("hooks").declare({ push: { url, secret } });
  await hooks.publish("order 17");
  assert.equal(await readLine(), "received order 17");
});
