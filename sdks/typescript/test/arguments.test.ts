import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { inspect } from "node:util";
import { connect, InvalidArgument } from "dwell-client";
import { TestServer } from "dwell-client/testing";
import { milliseconds } from "../dist/time.js";
import { useServer } from "./support.js";

const namespace = useServer();
const invalid = (message: RegExp) => ({ name: "InvalidArgument", message });

test("durations match the shared test vectors", () => {
  const lines = readFileSync(`${__dirname}/../../conformance/durations.txt`, "utf8").split("\n");
  const vectors = lines.filter((line) => line && !line.startsWith("#")).map((line) => line.split(" <- "));
  assert.ok(vectors.length > 0);
  for (const [result = "", texts = ""] of vectors) {
    for (const text of texts.split("|")) {
      const parse = () => milliseconds(text, "delay");
      if (/^\d+$/.test(result)) assert.equal(parse(), (BigInt(result) + 999_999n) / 1_000_000n, text);
      else assert.throws(parse, (error: Error) => error.message.startsWith(`\`delay\` ${result}`), text);
    }
  }
});

test("argument errors name the parameter and store nothing", async () => {
  const queue = await (await namespace()).client.queue("jobs").declare();
  await assert.rejects(queue.publish("a", { delay: -5 }), invalid(/`delay` must not be negative \(got -5\)/));
  await assert.rejects(queue.publish("a", { delay: Number.NaN }), invalid(/`delay`/));
  await assert.rejects(queue.publish("a", { dueAt: new Date("soon") }), invalid(/`dueAt` must be a valid Date/));
  await assert.rejects(queue.publish("a", { dueAt: new Date(0) }), invalid(/^`dueAt`/));
  await assert.rejects(queue.publish("a", { dedupeId: "x".repeat(256) }), invalid(/^`dedupeId`/));
  await assert.rejects(queue.publish("a", { priority: 1.5 }), invalid(/`priority`/));
  await assert.rejects(queue.publish(undefined), invalid(/`data`/));
  await assert.rejects(queue.publish(new Map([[1, 2]])), invalid(/`data`/));
  await assert.rejects(queue.publish(new Blob(["a"])), invalid(/`data`.*got Blob/));
  // @ts-expect-error A time in place of the options would deliver the message at once.
  await assert.rejects(queue.publish("a", new Date()), invalid(/`options` must be a plain object \(got Date\)/));
  // @ts-expect-error The entries of a map are not properties.
  await assert.rejects(queue.publish("a", { headers: new Map() }), invalid(/`headers`/));
  await assert.rejects(queue.publish(Buffer.alloc(65 * 2 ** 20)), InvalidArgument);
  // @ts-expect-error JavaScript callers have no compiler to catch a misspelled option.
  await assert.rejects(queue.publish("a", { dealy: "1h" }), invalid(/unknown option `dealy`/));
  await assert.rejects(queue.update({ workTimeout: 1 }), invalid(/^`workTimeout`/));
  assert.throws(() => queue.work(function* () {}), invalid(/`handler`/));
  assert.equal((await queue.describe()).totals.published, 0);
});

test("credentials are neither displayed nor sent to a remote host in plain text", () => {
  const client = connect({ servers: "localhost:1", user: "ada", password: "hunter2" });
  assert.doesNotMatch(inspect([client, client.queue("a")], { depth: null, showHidden: true }), /hunter2|Basic/);
  const hidden = (error: Error) => error instanceof InvalidArgument && !inspect(error).includes("hunter2");
  assert.throws(() => connect({ servers: "localhost:1", token: "hunter2\nx" }), hidden);
  assert.throws(() => connect({ servers: "https://ada:hunter2@example.com:1" }), hidden);
  assert.throws(() => connect({ servers: "localhost:1,127.0.0.1.example.com:1", token: "t" }), invalid(/plain text/));
});

test("a missing server binary is reported with a remedy", async () => {
  await assert.rejects(TestServer.start({ binary: "no-such-dwell" }), /set DWELL_BINARY/);
});
