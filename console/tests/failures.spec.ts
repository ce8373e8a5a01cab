import type { Broker } from "./support/broker";
import { expect, test } from "./support/fixtures";

const dead_letter = { routing_key: "dead" };

async function fail(broker: Broker, number: number, options = {}) {
  const { lease } = await broker.receive("payments");
  await broker.call("POST", "/queues/payments/nack", {
    leases: [lease],
    error: `payment for order ${number} declined`,
    stack_trace: `at charge (payments.ts:${number})\nat run (worker.ts:80)`,
    worker: `web-${number}`,
    ...options,
  });
}

test("one page says why a job failed, and retries it", async ({ page, broker, ui }) => {
  await broker.createQueue("dead");
  await broker.createQueue("payments", [{ id: "order-42", json: { cents: 1999 } }], { attempts_max: 3, dead_letter });
  for (const attempt of [1, 2, 3]) await fail(broker, attempt);
  await broker.deadLetter("payments", ["another error"]);
  await page.goto("/failed");
  await ui.link("payment for order * declined").click();
  await ui.link("order-42").click();

  const attempts = ui.card("Attempts").getByRole("listitem");
  await expect(attempts).toHaveText([3, 2, 1].map((n) => new RegExp(`Attempt ${n}.*web-${n}.*order ${n}.*ts:${n}`)));
  await expect(page.getByText("payments.ts:3")).toBeVisible();
  await expect(page.locator("h1 + .badge")).toHaveText("Dead letter");
  await expect(ui.value("Failed attempts")).toHaveText("3");
  await expect(ui.button("Reschedule")).toBeHidden();
  await ui.expectAccessible();

  await ui.act("Retry");
  await ui.expectText("is now in payments");
  expect(await broker.counts("dead")).toMatchObject({ ready: 1 });
  await fail(broker, 4);
  await ui.button("Refresh").click();
  await expect(attempts).toHaveCount(4);
});

test("without a history, a dead letter shows its last attempt and says so", async ({ page, broker, ui }) => {
  await broker.createQueue("dead");
  await broker.createQueue("payments", [{ id: "order-42" }], { dead_letter, history: { disabled: true } });
  await fail(broker, 1, { reject: true });
  await page.goto("/messages?queue=dead");
  await ui.link("order-42").click();
  await expect(ui.card("Attempts")).toContainText(/may be missing.*web-1.*order 1.*ts:1/);
  await expect(ui.card("History")).toContainText("This queue records no history");
});

test("errors that differ only in numbers are retried as one group", async ({ page, broker, ui }) => {
  await broker.createQueue("payments");
  const errors = Array.from({ length: 150 }, (_, order) => `payment for order ${order} declined`);
  await broker.deadLetter("payments", [...errors, "card expired"]);
  await page.goto("/");
  await ui.link("Failed jobs").click();
  await expect(ui.row("declined")).toContainText(/Latest: payment for order 149 declined.*150/);
  await ui.row("declined").getByRole("button", { name: "Retry" }).click();
  await ui.submit();
  await ui.expectText("Finished: 150 messages");
  expect(await broker.counts("payments")).toMatchObject({ ready: 150, failed: 1 });
});

test("jobs that await a retry have their own view", async ({ page, broker, ui }) => {
  await broker.createQueue("payments", [{ id: "backoff" }, { id: "at-once" }, { id: "healthy", delay: "1h" }]);
  await fail(broker, 1, { delay: "1h" });
  await fail(broker, 2);
  await page.goto("/retrying");
  await expect(ui.card("Jobs").locator("tbody tr")).toHaveText([/backoff.*order 1.*web-1/, /at-once.*order 2.*now/]);
  await ui.expectAccessible();

  await ui.link("backoff").click();
  await expect(page.locator("h1 + .badge")).toHaveText("Retrying");
  const due = (await ui.value("Due").innerText()).slice(0, 16).replace(" ", "T");
  await ui.button("Reschedule").click();
  await expect(ui.dialog.locator("[name=due_at]")).toHaveValue(new RegExp(`^${due}`));
});

test("a recall says that the job had already run", async ({ page, broker, ui }) => {
  await broker.createQueue("payments", [{ id: "backoff" }, { id: "rejected" }]);
  await fail(broker, 1, { delay: "1h" });
  await fail(broker, 2, { reject: true });
  const reports = { backoff: "The retry was cancelled, but", rejected: "The failed job was removed" };
  for (const [id, report] of Object.entries(reports)) {
    await page.goto(`/messages?id=${id}`);
    await ui.link(id).click();
    await ui.act("Recall");
    await ui.expectText(report);
  }
});
