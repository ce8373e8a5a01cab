// Cancels orders that are not paid in time. Runs until Ctrl-C.

import { connect, runUntilSignal } from "dwell-client";

const client = connect();
const timeouts = await client.queue<string>("timeouts").declare();

const place = (order: string) => timeouts.publish(order, { id: order, delay: "1h" });
const shouldShip = async (order: string) => (await timeouts.recall(order)).outcome === "done";
const worker = timeouts.work((timeout) => console.log("cancelled", timeout.id));

await place("order-7");
await place("order-8");
await timeouts.reschedule("order-8", { delay: "1s" }); // Saves waiting for an hour.
if (await shouldShip("order-7")) console.log("shipped order-7");
await runUntilSignal(worker);
await client.close();
