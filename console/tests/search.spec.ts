import { type Broker, repeat } from "./support/broker";
import { expect, test } from "./support/fixtures";

const headers = { customer: "42" };

/** Gives customer 42 a scheduled, a ready, a leased and a failed message and a dead letter, among many others. */
async function seed(broker: Broker) {
  await broker.createQueue("dead");
  await broker.createQueue("hooks", [{ id: "c42-hook", headers }], { dead_letter: { routing_key: "dead" } });
  await broker.createQueue(
    "exports",
    ["failed", "leased", "ready"].map((name) => ({ id: `c42-${name}`, headers })),
  );
  for (const queue of ["hooks", "exports"]) {
    const { lease } = await broker.receive(queue);
    await broker.call("POST", `/queues/${queue}/nack`, { leases: [lease], reject: true, error: "timeout" });
  }
  await broker.receive("exports");
  const body = JSON.stringify({ plan: "annual", notes: "x".repeat(500) });
  await broker.createQueue("renewals", [{ id: "c42-renewal", body, headers, delay: "360d" }]);
  for (let batch = 0; batch < 3; batch++) await broker.publish("renewals", repeat(1000, { id: "c7", delay: "1h" }));
}

test("everything for customer 42 is found with one search and cancelled with one action", async ({
  page,
  broker,
  ui,
}) => {
  await seed(broker);
  await page.goto("/messages");
  await ui.fill({ Header: "customer=42" });
  await ui.button("Search").click();
  await expect(ui.card("5 messages found")).toContainText("Searched 3,005 messages in 4 queues.");
  await expect(ui.row("c42-renewal")).toContainText(/renewals.*Scheduled.*\{"plan":"annual"/);
  await ui.field("Select c42-renewal").check();
  await ui.expectAccessible();

  await ui.button("Recall all").click();
  await expect(ui.value("Skipped: leased")).toHaveText(/^1Try again/);
  await ui.dialog.getByRole("checkbox").check();
  await ui.button("Recall 5 messages").click();
  await ui.expectText("Finished: 5 messages recalled");
  await ui.button("Close").click();
  await expect(ui.card("0 messages found")).toContainText("Searched 3,000 messages");
});

test("the schedules of customer 42 are listed, mentioned by a recall, paused and deleted", async ({
  page,
  broker,
  ui,
}) => {
  await broker.createQueue("renewals", [{ headers }]);
  await broker.createSchedule("c42-invoice", { every: "30d", message: { queue: "renewals", body: "", headers } });
  await broker.createSchedule("c7-invoice", { every: "30d", message: { queue: "renewals", body: "" } });
  await page.goto("/messages?header=customer%3D42");
  await expect(ui.card("1 schedule found")).toContainText(/c42-invoice.*Active/);
  await ui.expectAccessible();

  await ui.button("Recall all").click();
  await expect(ui.dialog).toContainText("1 schedule will go on publishing matching messages: c42-invoice.");
  await ui.button("Cancel").click();

  await ui.button("Pause").click();
  await ui.dialog.getByRole("button", { name: "Pause" }).click();
  await expect(ui.row("c42-invoice")).toContainText("Paused");
  await ui.button("Delete").click();
  await ui.dialog.getByRole("button", { name: "Delete" }).click();
  await expect(ui.card("1 schedule found")).toBeHidden();
  await expect(ui.card("1 message found")).toBeVisible();
});

test("a selection across queues is rescheduled, and all failures are retried", async ({ page, broker, ui }) => {
  await seed(broker);
  await page.goto("/messages?id=c42");
  for (const id of ["c42-renewal", "c42-ready"]) await ui.field(`Select ${id}`).check();
  await ui.button("Reschedule selected").click();
  await ui.fill({ Delay: "210m" });
  await ui.submit();
  await ui.button("Reschedule 2 messages").click();
  await ui.expectText("Finished: 2 messages rescheduled");
  await ui.button("Close").click();
  await expect(ui.row("in 3h")).toHaveCount(2);

  await ui.button("Retry all").click();
  await ui.button("Retry 2 messages").click();
  await ui.expectText("Finished: 2 messages retried");
  expect(await broker.counts("hooks")).toMatchObject({ ready: 1 });
  expect(await broker.counts("exports")).toMatchObject({ ready: 1, failed: 0, scheduled: 1, leased: 1 });
});

test("a search that is stopped or interrupted does not look complete", async ({ page, broker, ui }) => {
  await broker.createQueue("emails", repeat(101, { headers }));
  await page.route("**/search?*", () => {}, { times: 1 });
  await Promise.all([page.waitForRequest("**/search?*"), page.goto("/messages?header=customer%3D42")]);
  await Promise.all([page.waitForEvent("requestfailed"), ui.button("Stop search").click()]);
  await ui.expectText("Incomplete. The search stopped early");

  const partial = { ...(await broker.call<object>("POST", "/search", {})), done: false, total: 900 };
  await page.route("**/search?*", (route) => route.fulfill({ body: `${JSON.stringify(partial)}\n` }), { times: 1 });
  await ui.button("Search again").click();
  await expect(ui.card("101 messages found so far")).toContainText("Searched 101 of 900 messages");
  await ui.expectText("Incomplete. The search stopped early");
  await expect(ui.button("Recall all")).toBeHidden();

  await ui.button("Search again").click();
  await expect(ui.card("101 messages found")).toContainText("Showing 100 of 101.");
  await ui.button("Show up to 1,000").click();
  await expect(ui.row("customer=42")).toHaveCount(101);
});

test("a queue opens on a state that has messages, and one dead letter is retried", async ({ page, broker, ui }) => {
  await broker.createQueue("dead", repeat(50, { body: "published by hand" }));
  await broker.createQueue("hooks", [], { dead_letter: { routing_key: "dead" } });
  await broker.deadLetter("hooks", ["timeout", "timeout"]);
  await page.goto("/messages?queue=dead");
  await expect(ui.link("Ready (52)")).toHaveAttribute("aria-current", "true");
  await expect(ui.row("published by hand")).toHaveCount(50);
  await ui.link("Next page").click();
  await ui.row("Dead letter").first().getByRole("checkbox").check();
  await ui.button("Retry selected").click();
  await ui.button("Retry 1 message").click();
  await ui.expectText("Finished: 1 message retried");
  expect(await broker.counts("hooks")).toMatchObject({ ready: 1 });
});
