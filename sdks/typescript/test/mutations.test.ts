import assert from "node:assert/strict";
import { test } from "node:test";
import { Client as GrpcClient } from "@grpc/grpc-js";
import { InvalidArgument, NotFound } from "dwell-client";
import { useServer } from "./support.js";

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
