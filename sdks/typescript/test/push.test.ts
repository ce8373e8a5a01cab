import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { buffer } from "node:stream/consumers";
import { test } from "node:test";
import { Webhook } from "standardwebhooks";
import { until, useServer } from "./support.js";

const namespace = useServer();
const secret = (key: number) => `whsec_${Buffer.alloc(32, key).toString("base64")}`;

test("the Standard Webhooks library verifies any body with either secret during a rotation", async (t) => {
  const server = createServer().listen(0, "127.0.0.1");
  t.after(() => server.close());
  await once(server, "listening");
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const { client } = await namespace();
  const queue = await client.queue("hooks").declare({ push: { url, secret: secret(1) } });
  const push = async (body: Buffer) => {
    const [[request, response]] = await Promise.all([once(server, "request"), queue.publish(body)]);
    const payload = await buffer(request);
    response.end();
    return { payload, headers: request.headers };
  };
  await queue.update({ push: { url, secret: secret(2), keepPreviousSecret: true } });
  await until(async () => (await push(Buffer.alloc(0))).headers["webhook-signature"].includes(" "));

  for (const text of ["", "text", '{"a": 1}', "\xff\x00"]) {
    const body = Buffer.from(text, "latin1");
    const { payload, headers } = await push(body);
    const verify = (key: number) => new Webhook(secret(key)).verify(payload, headers) as { body_base64: string };
    for (const key of [1, 2]) assert.equal(verify(key).body_base64, body.toString("base64"));
    assert.throws(() => verify(3));
  }
});

test("requests have the queue's headers, and are signed with a generated secret by default", async (t) => {
  const server = createServer().listen(0, "127.0.0.1");
  t.after(() => server.close());
  await once(server, "listening");
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const { client } = await namespace();
  const push = { url, headers: { Authorization: "key" }, messageHeaders: ["Tenant"] };
  const queue = await client.queue("hooks").declare({ push });
  const headers = { "dwell-push-header-tenant": "a" };
  const [[request, response]] = await Promise.all([once(server, "request"), queue.publish("x", { headers })]);
  const payload = await buffer(request);
  response.end();
  new Webhook(queue.pushSecret ?? "").verify(payload, request.headers);
  assert.deepEqual([request.headers.authorization, request.headers.tenant], ["key", "a"]);
});
