import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { promisify } from "node:util";
import { Server, ServerCredentials, type sendUnaryData, status } from "@grpc/grpc-js";
import { connect, type Queue, type QueueSettings } from "dwell-client";
import { DeclareQueueResponse, DescribeQueueResponse, QueuesService } from "dwell-client/api";
import { useServer } from "./support.js";

const namespace = useServer();

/** Accepts every declaration and stores no settings, as Dwell 0.1.0 does with those that it does not know. */
async function queueOnOldServer(t: TestContext, describeCode?: status): Promise<Queue> {
  const server = new Server();
  server.addService(QueuesService, {
    declareQueue: (_: unknown, respond: sendUnaryData<DeclareQueueResponse>) =>
      respond(null, DeclareQueueResponse.create()),
    describeQueue: (_: unknown, respond: sendUnaryData<DescribeQueueResponse>) =>
      respond(describeCode ? { code: describeCode } : null, DescribeQueueResponse.create({ queue: { settings: {} } })),
  });
  const port = await promisify(server.bindAsync).call(server, "127.0.0.1:0", ServerCredentials.createInsecure());
  const client = connect({ servers: `127.0.0.1:${port}` });
  t.after(() => client.close().finally(() => server.forceShutdown()));
  return client.queue("jobs");
}

test("declare fails only if the server ignores a setting", async (t) => {
  const [old, { client }] = [await queueOnOldServer(t), await namespace()];
  const rate = { count: 1, interval: "1s" } as const;
  const settings: QueueSettings = {
    rateLimit: rate,
    groupRateLimit: rate,
    concurrencyMax: 1,
    groupConcurrencyMax: 2,
    roundRobin: true,
    history: false,
  };
  for (const [name, value] of Object.entries(settings)) {
    await assert.rejects(old.declare({ [name]: value }), new RegExp(`ServerError: .*ignored \`${name}\``));
    await client.queue(name).declare({ [name]: value });
  }
  await old.declare({ attempts: 5, groupConcurrencyMax: 1 });
});

test("declare needs no permission to describe", async (t) => {
  await (await queueOnOldServer(t, status.PERMISSION_DENIED)).declare({ concurrencyMax: 1 });
});

test("declare has an unknown outcome if its settings cannot be read", async (t) => {
  const queue = await queueOnOldServer(t, status.NOT_FOUND);
  await assert.rejects(queue.declare({ concurrencyMax: 1 }), /OutcomeUnknown/);
});
