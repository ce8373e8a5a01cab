import type { Queue } from "../src/api/schema";
import { repeat } from "./support/broker";
import { expect, test } from "./support/fixtures";

test("a queue is created with a backoff and a rate limit", async ({ page, ui }) => {
  await page.goto("/queues");
  await ui.button("Create queue").click();
  await ui.expand();
  await ui.field("Backoff").selectOption("exponential");
  await ui.fill({ Name: "emails", "First retry delay": "5s", "Maximum retry delay": "1h", "Rate limit": "20" });
  await ui.expectAccessible();
  await ui.submit();
  await expect(ui.value("Backoff")).toHaveText("Exponential, 5s to 1h");
  await expect(ui.value("Limits")).toHaveText("20 per 1s");
});

test("editing a queue keeps untouched settings and concurrent changes", async ({ page, broker, ui }) => {
  const dead_letter = { exchange: "failures", routing_key: "emails" };
  await broker.createQueue("emails", [], {
    dead_letter,
    concurrency_max: 1,
    backoff: { base: "1s", jitter_percent: 20 },
  });
  await page.goto("/queues/emails");
  await ui.button("Edit").click();
  await ui.expand();
  await broker.call("PATCH", "/queues/emails", { attempts_max: 7 });
  await ui.fill({ "Maximum concurrency": "", "First retry delay": "soon" });
  await page.keyboard.press("Enter");
  await expect(ui.dialog.getByRole("alert")).toBeInViewport();
  await expect(ui.dialog.getByRole("alert")).toContainText("soon");
  await ui.fill({ "First retry delay": "2s" });
  await ui.submit();
  await ui.expectText("The settings were saved");
  const { settings } = await broker.call<Queue>("GET", "/queues/emails");
  expect(settings).toMatchObject({
    dead_letter,
    attempts_max: 7,
    concurrency_max: null,
    backoff: { base: "2s", jitter_percent: 20 },
  });
});

test("each kind of setting can be set and cleared, unless it is immutable", async ({ page, broker, ui }) => {
  const settings = async () => (await broker.call<Queue>("GET", "/queues/emails")).settings;
  await broker.createQueue("emails", [], { priority_max: 9, single_active_consumer: true });
  const original = await settings();
  async function edit(isSet: boolean) {
    const fields = {
      "Group rate limit": "5",
      "History retention": "2d",
      "Message TTL": "1h",
      "Dead-letter queue": "dead",
    };
    await page.goto("/queues/emails");
    await ui.button("Edit").click();
    await ui.expand();
    await expect(ui.field("Maximum priority")).toBeDisabled();
    await ui.field("Let groups take turns").setChecked(isSet);
    await ui.field("Overflow").selectOption(isSet ? "drop_head" : "");
    for (const [label, value] of Object.entries(fields)) await ui.field(label).fill(isSet ? value : "");
    await ui.submit();
    await ui.expectText("The settings were saved");
  }

  await edit(true);
  expect(await settings()).toMatchObject({
    ...original,
    group_rate_limit: { count: 5, interval: "1s" },
    history: { retention: "2d" },
    message_ttl: "1h",
    dead_letter: { routing_key: "dead" },
    round_robin: true,
    overflow: "drop_head",
  });
  await edit(false);
  expect(await settings()).toEqual(original);
});

test("deleting a queue requires its name, and a warning about its messages", async ({ page, broker, ui }) => {
  await broker.createQueue("emails");
  await page.goto("/queues/emails");
  await ui.button("Delete").click();
  await broker.publish("emails", repeat(2, { delay: "1h" }));
  await ui.fill({ "Queue name": "email" });
  await ui.submit();
  await ui.expectText("Type emails to delete");
  await ui.fill({ "Queue name": "emails" });
  await ui.submit();
  await expect(ui.dialog.getByRole("alert")).toContainText(/message|empty/);

  await page.reload();
  await ui.button("Delete").click();
  await expect(ui.dialog).toContainText("2 scheduled");
  await ui.fill({ "Queue name": "emails" });
  await ui.submit();
  await ui.expectText("deleted with 2 messages");
  await ui.expectText("No queues yet");
});

test("a queue shows only its own bindings", async ({ page, broker, ui }) => {
  await broker.call("PUT", "/exchanges/events", { kind: "topic" });
  for (const queue of ["emails", "invoices"]) {
    await broker.createQueue(queue);
    await broker.call("POST", "/exchanges/events/bindings", { queue, routing_key: `${queue}.*` });
  }
  await page.goto("/queues/emails");
  await expect(ui.card("Bindings").locator("tbody tr")).toHaveText([/events.*emails\.\*/]);
});
