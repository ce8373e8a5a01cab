import assert from "node:assert/strict";
import { test } from "node:test";
import { Client as GrpcClient } from "@grpc/grpc-js";
import { InvalidArgument, NotFound, OutcomeUnknown } from "dwell-client";
import { delayAttempt, useServer } from "./support.js";

const namespace = useServer();

test("concurrent recalls and reschedules share requests and keep their results", async (context) => {
  const { client } = await namespace();
  const queue = await client.queue("orders").declare();
  const ids = Array.from({ length: 300 }, (_, index) => String(index));
  await Promise.all(["later", ...ids].map((id) => queue.publish(null, { id, delay: "1h" })));
  const requests = context.mock.method(GrpcClient.prototype, "makeUnaryRequest").mock;

  // The second round reuses the producers of the first.
  for (const expected of ["done", "recalled"]) {
    requests.resetCalls();
    const [first, later, others] = await Promise.all([
      queue.recall("other"),
      queue.reschedule("later", { delay: "2h" }),
      Promise.all(ids.slice(0, 10).map((id) => queue.recall(id))),
      assert.rejects(client.queue("missing").recall("0"), NotFound),
      assert.rejects(queue.recall("x".repeat(256)), InvalidArgument),
      ...ids.slice(10).map(async (id) => assert.equal((await queue.recall(id)).outcome, expected)),
    ]);
    assert.deepEqual([first.outcome, later.outcome], ["unknown", "done"]);
    assert.ok(others.every(({ outcome }) => outcome === expected));
    const methods = requests.calls.map((call) => call.arguments[0]?.split("/").at(-1));
    assert.deepEqual(methods, ["Recall", "MutateBatch", "MutateBatch"]);
  }
});

test("an aborted recall is withdrawn from its batch", async () => {
  const queue = await (await namespace()).client.queue("orders").declare();
  for (const id of ["a", "b", "c"]) await queue.publish(null, { id, delay: "1h" });
  const controller = new AbortController();
  const reason = new Error("too late");

  const recalls = Promise.all([
    queue.recall("a"),
    assert.rejects(queue.recall("b", { signal: controller.signal }), (error) => error === reason),
    queue.recall("c"),
  ]);
  // This runs after the batch has been formed, and before it is sent.
  process.nextTick(() => controller.abort(reason));
  assert.equal((await recalls)[2].outcome, "done");
  assert.equal((await queue.recall("b")).outcome, "done");
});

test("publishes wait for the attempt that carries an aborted recall", async (context) => {
  const { client } = await namespace();
  const queue = await client.queue("orders").declare();
  const controller = new AbortController();
  const send = GrpcClient.prototype.makeUnaryRequest;
  const methods: unknown[] = [];
  let release = () => {};
  context.mock.method(GrpcClient.prototype, "makeUnaryRequest", function (this: GrpcClient, ...call: unknown[]) {
    const method = String(call[0]).split("/").at(-1);
    methods.push(method);
    if (method === "MutateBatch") {
      const respond = call.pop() as (...result: unknown[]) => void;
      call.push((...result: unknown[]) => {
        release = () => respond(...result);
        controller.abort();
      });
    }
    return Reflect.apply(send, this, call);
  });

  await Promise.all([
    queue.recall("a"),
    assert.rejects(queue.recall("b", { signal: controller.signal }), OutcomeUnknown),
  ]);
  const publishes = Promise.all([
    queue.publish(null, { id: "b" }),
    client.transaction((transaction) => transaction.publish(queue, null, { id: "c" })),
  ]);
  // Without the fence, the publishes are sent during these round trips.
  await queue.describe();
  await queue.describe();
  const early = methods.filter((method) => method === "Publish" || method === "Transact");

  release();
  await publishes;
  assert.deepEqual(early, []);
});

for (const delayedMethod of ["Recall", "MutateBatch"]) {
  test(`an aborted ${delayedMethod} does not remove a later publish, however late it arrives`, async (context) => {
    const queue = await (await namespace()).client.queue("orders").declare();
    const controller = new AbortController();
    const arrive = delayAttempt(context, delayedMethod, () => controller.abort());

    await Promise.all([
      delayedMethod === "MutateBatch" && queue.recall("a"),
      assert.rejects(queue.recall("b", { signal: controller.signal }), OutcomeUnknown),
    ]);
    await queue.publish(null, { id: "b", delay: "1h" });
    await arrive();
    assert.equal((await queue.recall("b")).outcome, "done");
  });

  test(`a ${delayedMethod} that has timed out does not remove a later publish`, async (context) => {
    const queue = await (await namespace()).client.queue("orders").declare();
    const now = performance.now.bind(performance);
    const passDeadline = () => {
      const clock = context.mock.method(performance, "now", () => now() + 3_600_000);
      // The client sees the failure in this turn of the event loop.
      setImmediate(() => clock.mock.restore());
    };
    const arrive = delayAttempt(context, delayedMethod, passDeadline);

    // A full batch and a further call need two withdrawals.
    const ids = delayedMethod === "Recall" ? ["b"] : ["a", ...Array<string>(256).fill("b")];
    const results = await Promise.allSettled(ids.map((id) => queue.recall(id)));
    const last = results.at(-1);
    assert.ok(last?.status === "rejected" && last.reason instanceof OutcomeUnknown);
    await queue.publish(null, { id: "b", delay: "1h" });
    await arrive();
    assert.equal((await queue.recall("b")).outcome, "done");
  });
}
