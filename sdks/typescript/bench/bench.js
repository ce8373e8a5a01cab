// Compares the throughput of this client with amqplib on RabbitMQ quorum queues, and with BullMQ on Redis.
//
// Usage: npm ci && node bench.js --dwell HOST:PORT [--rabbitmq AMQP_URL] [--redis HOST:PORT] [--messages N] [--rounds N]
//
// Build the client first, and run Redis with `--appendonly yes --appendfsync always`. A round publishes 1 KiB messages
// with 256 unconfirmed publishes, while a consumer with a limit of 256 acknowledges them. It ends when the server has
// confirmed the last acknowledgement. The first round is a warm-up and is not counted.

import { randomBytes, randomUUID } from "node:crypto";
import { parseArgs } from "node:util";
import amqp from "amqplib";
import { Queue, Worker } from "bullmq";
import { Redis } from "ioredis";
import { connect } from "../dist/index.js";

const IN_FLIGHT = 256;
const DELAY_MS = 100;
const BYTES = randomBytes(1024);
const JOB = { text: randomBytes(1024).toString("hex").slice(0, 1013) };
const text = { type: "string" };
const { values: args } = parseArgs({
  options: {
    dwell: text,
    rabbitmq: text,
    redis: text,
    messages: { ...text, default: "20000" },
    rounds: { ...text, default: "5" },
  },
});
const messages = Number(args.messages);

async function dwell(name, acknowledged, data, options) {
  const [producer, consumer] = [connect({ servers: args.dwell }), connect({ servers: args.dwell })];
  const queue = await producer.queue(name).declare();
  const read = (message) => (data === BYTES ? message.body : message.data);
  const worker = consumer.queue(name).work(read, { concurrency: IN_FLIGHT, prefetch: IN_FLIGHT });
  worker.on("completed", acknowledged);
  while ((await queue.describe()).consumers === 0);
  return {
    publish: () => queue.publish(data, options),
    async close() {
      await consumer.close();
      await queue.delete();
      await producer.close();
    },
  };
}

async function rabbitmq(name, acknowledged) {
  const open = () => amqp.connect(args.rabbitmq, { noDelay: true });
  const [producer, consumer] = [await open(), await open()];
  const [out, input] = [await producer.createConfirmChannel(), await consumer.createChannel()];
  await out.assertQueue(name, { durable: true, arguments: { "x-queue-type": "quorum" } });
  await input.prefetch(IN_FLIGHT);
  // AMQP does not confirm acknowledgements, so they count as soon as they are sent.
  await input.consume(name, (message) => {
    if (!message) return;
    input.ack(message);
    acknowledged();
  });
  return {
    publish: () =>
      new Promise((resolve, reject) => {
        out.sendToQueue(name, BYTES, { persistent: true }, (error) => (error ? reject(error) : resolve()));
      }),
    async close() {
      await consumer.close();
      await out.deleteQueue(name);
      await producer.close();
    },
  };
}

async function bullmq(name, acknowledged) {
  const connection = new Redis(`redis://${args.redis}`, { maxRetriesPerRequest: null });
  const { appendonly, appendfsync } = Object.fromEntries(
    await Promise.all(["appendonly", "appendfsync"].map((key) => connection.config("GET", key))),
  );
  if (appendonly !== "yes" || appendfsync !== "always") throw new Error("Redis must use `appendfsync always`");
  const queue = new Queue(name, { connection });
  const worker = new Worker(name, async (job) => void job.data, { connection, concurrency: IN_FLIGHT });
  worker.on("completed", acknowledged);
  await worker.waitUntilReady();
  return {
    publish: () => queue.add("job", JOB, { delay: DELAY_MS, removeOnComplete: true }),
    async close() {
      await worker.close();
      await queue.obliterate();
      await queue.close();
      await connection.quit();
    },
  };
}

/** Runs one round, and returns its throughput in messages per second. */
async function round(open) {
  let [unsent, unacknowledged] = [messages, messages];
  const { promise: finished, resolve: finish } = Promise.withResolvers();
  const broker = await open(`bench-${randomUUID()}`, () => --unacknowledged === 0 && finish());
  const publisher = async () => {
    while (unsent-- > 0) await broker.publish();
  };
  const start = performance.now();
  await Promise.all([finished, ...Array.from({ length: IN_FLIGHT }, publisher)]);
  const seconds = (performance.now() - start) / 1000;
  await broker.close();
  return messages / seconds;
}

const cases = [
  ["Dwell, immediate", args.dwell, (name, acknowledged) => dwell(name, acknowledged, BYTES)],
  ["amqplib, immediate", args.rabbitmq, rabbitmq],
  ["Dwell, delayed", args.dwell, (name, acknowledged) => dwell(name, acknowledged, JOB, { delay: DELAY_MS })],
  ["BullMQ, delayed", args.redis, bullmq],
].flatMap(([label, address, open]) => (address ? [{ label, open, rates: [] }] : []));
if (cases.length === 0) throw new Error("pass at least one of --dwell, --rabbitmq and --redis");

for (let index = 0; index <= Number(args.rounds); index++) {
  for (const { open, rates } of cases) {
    const rate = await round(open);
    if (index > 0) rates.push(Math.round(rate));
  }
}
for (const { label, rates } of cases) {
  const sorted = rates.toSorted((a, b) => a - b);
  const median = (sorted[(sorted.length - 1) >> 1] + sorted[sorted.length >> 1]) / 2;
  console.log(`${label.padEnd(20)} ${String(median).padStart(8)} messages/s (rounds: ${rates.join(", ")})`);
}
