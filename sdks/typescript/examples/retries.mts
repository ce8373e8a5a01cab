// Retries a failed job with backoff, and rejects an invalid one. Runs until Ctrl-C.

import { connect, type Message, Reject, runUntilSignal } from "dwell-client";

async function send(message: Message<string>): Promise<void> {
  if (message.attempt === 1) {
    console.log("the mail server is down");
    throw new Error("connection refused");
  }
  console.log("sent to", message.data);
}

const client = connect();
const invoices = client.queue<string>("invoices");
await invoices.declare({ attemptsMax: 3, backoff: { kind: "exponential", base: "1s", cap: "5m" } });
const worker = invoices.work(async (message) => {
  if (!message.data.includes("@")) throw new Reject("invalid address");
  await send(message);
});

for (const address of ["nobody", "ada@example.com"]) await invoices.publish(address);
await runUntilSignal(worker);
await client.close();
