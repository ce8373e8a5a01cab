// Tests the shop. TEST_DATABASE_URL names a database in which `dwell outbox init --apply` has run.

import assert from "node:assert/strict";
import { after, beforeEach, test } from "node:test";
import { type TestNamespace, TestServer } from "dwell-client/testing";
import { Pool } from "pg";
import { payOrder, placeOrder, setUp, startWorker } from "./shop.mjs";

const url = process.env.TEST_DATABASE_URL ?? assert.fail("set TEST_DATABASE_URL");
const database = new Pool({ connectionString: url });
const server = await TestServer.start();
let dwell: TestNamespace;

beforeEach(async () => {
  dwell = await server.createNamespace();
  await setUp(dwell.client, database);
  await database.query("TRUNCATE orders, dwell.outbox");
});

after(async () => {
  await server.close();
  await database.end();
});

function advance(by: string, mailReceipt = async (_order: number) => {}): Promise<void> {
  return dwell.advance(by, { workers: [(client) => startWorker(client, database, mailReceipt)], outbox: url });
}

async function status(order: number): Promise<string> {
  const { rows } = await database.query("SELECT status FROM orders WHERE id = $1", [order]);
  return rows[0].status;
}

test("an unpaid order is cancelled after 30 minutes", async () => {
  const order = await placeOrder(database);

  await advance("29m");
  assert.equal(await status(order), "unpaid");

  await advance("1m");
  assert.equal(await status(order), "cancelled");
});

test("a paid order gets its receipt, even if the first attempt fails", async (t) => {
  const mailReceipt = t.mock.fn(async (_order: number) => {});
  mailReceipt.mock.mockImplementationOnce(() => Promise.reject(new Error("the mail server is down")));
  const order = await placeOrder(database);
  await payOrder(database, order);

  await advance("1h", mailReceipt);
  assert.equal(mailReceipt.mock.callCount(), 2);
  assert.equal(await status(order), "paid");
});
