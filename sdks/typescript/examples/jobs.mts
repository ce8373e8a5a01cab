// Indexes a document once after several edits, and snoozes while the index is busy. Runs until Ctrl-C.

import { connect, type Message, runUntilSignal, Snooze } from "dwell-client";

let checks = 0;

function indexIsBusy(): boolean {
  const busy = checks++ === 0;
  if (busy) console.log("the index is busy");
  return busy;
}

const client = connect();
const reindex = await client.queue<string>("reindex").declare();
for (const draft of ["draft 1", "draft 2"]) {
  await reindex.publish(draft, { id: "doc-7", delay: "2s", onConflict: "replace", maxWait: "1m" });
}
console.log("saved two drafts");

function index(job: Message<string>) {
  if (indexIsBusy()) throw new Snooze("2s");
  console.log("indexed", job.data);
}
await runUntilSignal(reindex.work(index, { concurrency: 4 }));
await client.close();
