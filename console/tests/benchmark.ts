import type { Broker } from "./support/broker";
import { expect, test } from "./support/fixtures";

const QUEUES = Number(process.env.QUEUES ?? 10_000);
const CONCURRENCY = 32;
const ROUNDS = 5;
const LAST = `queue-${QUEUES - 1}`;
const PAGES = [
  "/",
  "/?span=1y",
  `/?queue=${LAST}`,
  "/messages",
  "/messages?id=job",
  `/messages?queue=${LAST}`,
  "/queues",
  `/queues?search=${LAST}`,
  `/queues/${LAST}`,
  "/failed",
  "/schedules",
  "/cluster",
];

async function createQueues(broker: Broker) {
  const workers = Array.from({ length: CONCURRENCY }, async (_, first) => {
    for (let index = first; index < QUEUES; index += CONCURRENCY) {
      await broker.createQueue(`queue-${index}`, [{ id: "job", delay: `${60 + (index % 1200)}m` }]);
    }
  });
  await Promise.all(workers);
}

test(`measure the load time of each page with ${QUEUES} queues`, async ({ page, broker, ui }) => {
  await createQueues(broker);
  const results: Record<string, object> = {};
  for (const path of PAGES) {
    const times: number[] = [];
    for (let round = 0; round < ROUNDS; round++) {
      await page.goto(path);
      await ui.loaded();
      times.push(await page.evaluate(() => Math.round(performance.now())));
      expect(await ui.button("Try again").count()).toBe(0);
    }
    times.sort((a, b) => a - b);
    results[path] = { "median ms": times[Math.floor(ROUNDS / 2)], "max ms": times.at(-1) };
  }
  console.table(results);
});
