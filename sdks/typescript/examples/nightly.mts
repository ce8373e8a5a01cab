// Schedules a nightly job at 02:30 Vienna time, and triggers it once. Runs until Ctrl-C.

import { connect, runUntilSignal } from "dwell-client";

const client = connect();
const batches = await client.queue<string>("batches").declare();
const nightly = client.schedule("nightly");
await nightly.declare({ cron: "30 2 * * *", timeZone: "Europe/Vienna", to: "batches", data: "backup", version: 1 });
await nightly.trigger();
await runUntilSignal(batches.work((job) => console.log("running", job.text())));
await client.close();
