const { once } = require("node:events");
const { readFile } = require("node:fs/promises");
const { TestServer } = require("dwell-client/testing");

test("a worker reports an error from outside Jest's sandbox", async () => {
  const server = await TestServer.start();
  try {
    const queue = await server.client.queue("files").declare();
    await queue.publish(Buffer.from("missing"), { id: "x" });
    const worker = queue.work((message) => readFile(message.text()));
    await once(worker, "failed");
    await worker.close();
    const { events } = await queue.history("x");
    expect(events.at(-1).error).toBe("Error: ENOENT: no such file or directory, open 'missing'");
  } finally {
    await server.close();
  }
}, 300_000);
