import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { Jobs, type Middleware, Reject } from "dwell-client";
import { useServer } from "./support.js";

const namespace = useServer();

interface Kinds {
  greet: string;
  add: { a: number; b: number };
}

test("a job is JSON with a `kind` header, and reaches the handler for its kind", async () => {
  const jobs = new Jobs<Kinds>(await (await namespace()).client.queue("jobs").declare());
  const [stored] = await jobs.queue.get(await jobs.publish("greet", "Ada"));
  assert.deepEqual(
    [stored?.headers, stored?.contentType, stored?.text()],
    [{ kind: "greet" }, "application/json", '"Ada"'],
  );
  const seen: unknown[] = [];
  const worker = jobs.work({ greet: ({ data }) => seen.push(data), add: ({ data }) => seen.push(data.a + data.b) });
  await once(worker, "completed");
  await Promise.all([once(worker, "completed"), jobs.publish("add", { a: 1, b: 2 })]);
  assert.deepEqual(seen, ["Ada", 3]);
  // @ts-expect-error The data must match the kind.
  await jobs.publish("add", "Ada", { delay: "1h" });
  // @ts-expect-error Each kind needs a handler.
  assert.throws(() => jobs.work({}), /`handlers`/);
});

test("a job of an unknown kind is retried", async () => {
  const queue = await (await namespace()).client.queue("jobs").declare();
  // Every object inherits a function with this name.
  await queue.publish({}, { kind: "toString", id: "x" });
  const worker = new Jobs<Kinds>(queue).work({ greet() {}, add() {} });
  const [, error] = await once(worker, "failed");
  await worker.close();
  assert.equal(`${error}`, 'UnknownKind: no handler for kind "toString"; this worker handles greet, add');
  assert.equal((await queue.get("x"))[0]?.state, "scheduled");
});

test("middleware runs outermost first, and decides the outcome", async () => {
  const queue = await (await namespace()).client.queue<string>("jobs").declare();
  await queue.publish("a", { id: "x" });
  const rejectAs =
    (name: string): Middleware =>
    (_, next) =>
      next().catch((cause) => Promise.reject(new Reject(name, { cause })));
  const handler = () => {
    throw new RangeError("too large");
  };
  const worker = queue.work(handler, { middleware: [rejectAs("outer"), rejectAs("inner")] });
  await once(worker, "failed");
  await worker.close();
  const [stored] = await queue.get("x");
  assert.deepEqual([stored?.state, stored?.deaths[0]?.error], ["failed", "outer: inner: RangeError: too large"]);
});

test("middleware hides a failure only by catching it", async () => {
  const { client } = await namespace();
  const cases: [Middleware, string][] = [
    [async (_, next) => void next(), "failed"],
    [async (_, next) => setImmediate(void next()), "failed"],
    [(_, next) => next().catch(() => {}), "completed"],
  ];
  for (const [index, [middleware, expected]] of cases.entries()) {
    const queue = await client.queue(`jobs-${index}`).declare();
    await queue.publish("a");
    const worker = queue.work(() => Promise.reject(new Reject("broken")), { middleware: [middleware] });
    const outcome = await Promise.race(["completed", "failed"].map((event) => once(worker, event).then(() => event)));
    await worker.close();
    assert.equal(outcome, expected);
  }
});

test("a message of many lines does not displace the frames of a stack trace", async () => {
  const queue = await (await namespace()).client.queue("jobs").declare();
  await queue.publish("a", { id: "x" });
  const worker = queue.work(() => Promise.reject(new Reject("invalid field\n".repeat(1000))));
  await once(worker, "failed");
  await worker.close();
  assert.match((await queue.get("x"))[0]?.deaths[0]?.stackTrace ?? "", /jobs\.test/);
});

test("the log omits the properties of an error, which can hold credentials", async (t) => {
  const queue = await (await namespace()).client.queue("jobs").declare();
  await queue.publish("a");
  const logged = Promise.withResolvers<string>();
  t.mock.method(console, "error", logged.resolve);
  const worker = queue.work(() => Promise.reject(Object.assign(new Error("denied"), { token: "hunter2" })));
  const text = await logged.promise;
  await worker.close();
  assert.match(text, /Error: denied/);
  assert.doesNotMatch(text, /hunter2/);
});
