// A shop that cancels orders that are not paid within 30 minutes, and mails a receipt for the others.
// Set DATABASE_URL, and run the relay, `dwell outbox`, beside it. Runs until Ctrl-C.

import { type Client, connect, Jobs, Outbox, runUntilSignal, type Worker } from "dwell-client";
import { Pool, type PoolClient } from "pg";

interface OrderJobs {
  timeout: { order: number };
  receipt: { order: number };
}

export async function setUp(client: Client, database: Pool): Promise<void> {
  await database.query("CREATE TABLE IF NOT EXISTS orders (id serial PRIMARY KEY, status text NOT NULL)");
  await client.queue("orders").declare({ attemptsMax: 5, backoff: "1m" });
}

export function placeOrder(database: Pool): Promise<number> {
  return transaction(database, async (connection, outbox) => {
    const { rows } = await connection.query("INSERT INTO orders (status) VALUES ('unpaid') RETURNING id");
    const order: number = rows[0].id;

    await outbox.jobs<OrderJobs>("orders").publish("timeout", { order }, { id: `timeout-${order}`, delay: "30m" });
    return order;
  });
}

export function payOrder(database: Pool, order: number): Promise<void> {
  return transaction(database, async (connection, outbox) => {
    const update = "UPDATE orders SET status = 'paid' WHERE id = $1 AND status = 'unpaid'";
    const { rowCount } = await connection.query(update, [order]);
    if (rowCount === 0) throw new Error(`order ${order} is not awaiting payment`);

    await outbox.queue("orders").recall(`timeout-${order}`);
    await outbox.jobs<OrderJobs>("orders").publish("receipt", { order });
  });
}

export function startWorker(client: Client, database: Pool, mailReceipt: (order: number) => Promise<void>): Worker {
  return new Jobs<OrderJobs>(client.queue("orders")).work({
    // A recall can come too late, so the order's status decides.
    timeout: ({ data }) =>
      database.query("UPDATE orders SET status = 'cancelled' WHERE id = $1 AND status = 'unpaid'", [data.order]),
    // If this throws, the job is retried after the queue's backoff.
    receipt: ({ data }) => mailReceipt(data.order),
  });
}

/** Runs `body` in a transaction. Its outbox rows are committed or rolled back with its other changes. */
async function transaction<T>(database: Pool, body: (connection: PoolClient, outbox: Outbox) => Promise<T>) {
  const connection = await database.connect();
  const outbox = new Outbox((sql, parameters) => connection.query(sql, parameters));
  try {
    await connection.query("BEGIN");
    const result = await body(connection, outbox);
    await connection.query("COMMIT");
    return result;
  } catch (error) {
    await connection.query("ROLLBACK");
    throw error;
  } finally {
    connection.release();
  }
}

if (import.meta.main) {
  const client = connect();
  const database = new Pool({ connectionString: process.env.DATABASE_URL });
  await setUp(client, database);
  await payOrder(database, await placeOrder(database));

  await runUntilSignal(startWorker(client, database, async (order) => console.log(`receipt for order ${order}`)));
  await client.close();
  await database.end();
}
