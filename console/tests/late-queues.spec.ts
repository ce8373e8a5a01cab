import assert from "node:assert/strict";
import type { Cluster, QueueSamples } from "../src/api/schema";
import { Broker, repeat } from "./support/broker";
import { expect, test } from "./support/fixtures";

test("an engineer learns why each queue is late", async ({ page, cluster, broker, ui }) => {
  await broker.createQueue("archive");
  await broker.createQueue("charges", [], { dead_letter: { routing_key: "archive" } });
  await broker.deadLetter("charges", ["card declined"]);
  await broker.createQueue("emails", repeat(3, {}));
  await broker.createQueue("exports", repeat(30, {}), { concurrency_max: 1 });
  await broker.receive("exports");
  await broker.createQueue("orders", repeat(2, { group: "customer-42" }));
  const { lease } = await broker.receive("orders");
  await broker.call("POST", "/queues/orders/nack", { leases: [lease], delay: "1h" });
  await broker.createQueue("reports", [{}], { paused: true });
  await broker.createQueue("videos", [...repeat(5, {}), ...repeat(4, { delay: "1h" })]);
  cluster.startStuckWorker("videos");

  await page.goto("/queues");
  await expect(page.locator("tbody tr")).toContainText([
    /orders.*Stalled: retries/,
    /archive.*Failing: dead letters/,
    /charges.*Failing: abandoned messages.*1 in 5 min/,
    /emails.*Late: no consumers/,
    /exports.*Late: concurrency limit/,
    /videos.*Late: slow handlers/,
    /reports.*Paused/,
  ]);
  await page.setViewportSize({ width: 390, height: 844 });
  for (const name of ["Ready", "Lateness"]) {
    await expect(page.getByRole("columnheader", { name })).toBeInViewport({ ratio: 0.99 });
  }

  await page.goto("/");
  const attention = ui.card("Needs attention");
  await expect(attention).toContainText(/The queue has no consumers.*The concurrency limit of 1 is reached/);
  await expect(ui.link("More late and failing queues")).toBeVisible();
  await ui.expectAccessible();
  await ui.link("More late and failing queues").click();
  await ui.link("videos").click();
  await expect(ui.card("Consumers")).toContainText(/.+:\d+Busy2 of 2127\.0\.0\.1:\d+/);
  await expect(page.getByRole("figure")).toContainText([
    /Ready 3.*Leased 2/,
    "Scheduled 4",
    "Acked 0/s",
    /Oldest ready message [1-9]/,
  ]);
  await ui.expectAccessible();

  await page.goto("/queues/orders");
  await expect(page.getByRole("alert")).toContainText(
    /Group customer-42 is blocked by message \d+, which is snoozed or awaits a retry/,
  );
  await ui.link("Open the blocking message").click();
  await ui.act("Recall");
  await page.goto("/queues/orders");
  await expect(page.getByRole("alert")).toContainText("The queue has no consumers");
});

test("a schedule whose queue does not exist needs attention", async ({ page, broker, ui }) => {
  await broker.createQueue("reports");
  await broker.createSchedule("nightly", { cron: "0 3 * * *", message: { queue: "reports" } });
  await broker.call("DELETE", "/queues/reports");

  await page.goto("/");
  await expect(ui.card("Needs attention")).toContainText(/Schedule nightly.*Cannot fire.*reports does not exist/);
});

test.describe("with three nodes", () => {
  test.use({ clusterOptions: { nodes: 3 } });

  test("the graphs survive a failover", async ({ cluster, broker }) => {
    await broker.createQueue("emails", repeat(7, {}));
    const { leader_id: leader } = await broker.call<Cluster>("GET", "/cluster");
    assert(leader);
    const follower = new Broker(cluster.url((leader % 3) + 1));
    const samples = async () => (await follower.call<QueueSamples>("GET", "/queues/emails/samples")).samples;
    // Each replica keeps a sample at least every 20 seconds.
    await expect.poll(async () => (await samples()).at(-1)?.lateness_ms).toBeGreaterThan(25_000);
    await broker.publish("emails", [{}]);
    cluster.kill(leader);
    await expect(async () => {
      expect((await samples()).map(({ ready }) => ready)).toEqual(expect.arrayContaining([7, 8]));
    }).toPass();
  });
});
