import { expect, test } from "./support/fixtures";

test("dead letters are retried by group, and retained ones from their own queue", async ({ page, broker, ui }) => {
  await broker.createQueue("dead");
  await broker.createQueue("hooks", [], { dead_letter: { routing_key: "dead" } });
  await broker.deadLetter("hooks", ["timeout", "timeout", "HTTP 500", ""]);
  await broker.createQueue("stuck", [], { dead_letter: { routing_key: "missing" } });
  await broker.deadLetter("stuck", ["timeout"]);
  await page.goto("/failed");

  const withoutError = ui.row("No error reported").getByRole("button", { name: "Retry" });
  await withoutError.click();
  await expect(ui.dialog).toContainText("1 message in dead");
  await page.keyboard.press("Escape");
  await expect(withoutError).toBeFocused();

  await ui.row("timeout").getByRole("button", { name: "Retry" }).click();
  await ui.submit();
  await ui.expectText("Finished: 2 messages retried");
  await ui.button("Close").click();
  await expect(ui.row("timeout")).toBeHidden();
  expect(await broker.counts("hooks")).toMatchObject({ ready: 2 });

  await ui.link("stuck (1)").click();
  await ui.button("Retry all").click();
  await ui.submit();
  await ui.expectText("Finished: 1 message retried");
  expect(await broker.counts("stuck")).toMatchObject({ ready: 1, retained: 0 });
});

test("failed messages are retried from their own queue", async ({ page, broker, ui }) => {
  await broker.createQueue("jobs");
  await broker.deadLetter("jobs", ["timeout"]);
  await page.goto("/messages?queue=jobs&state=failed");
  await expect(ui.button("Retry all")).toBeVisible();
  await expect(ui.button("Reschedule all")).toBeHidden();
  await ui.button("Retry all").click();
  await ui.submit();
  await ui.expectText("Finished: 1 message retried");
  expect(await broker.counts("jobs")).toMatchObject({ ready: 1, failed: 0 });
});

test("a failing queue leads to its own dead letters, whose list shows errors and retries them", async ({
  page,
  broker,
  ui,
}) => {
  for (const queue of ["emails", "hooks"]) {
    await broker.createQueue(`${queue}-dead`);
    await broker.createQueue(queue, [], { dead_letter: { routing_key: `${queue}-dead` } });
    await broker.deadLetter(queue, ["timeout"]);
  }
  await page.goto("/queues/hooks");
  await ui.link("Find the dead letters").click();
  await expect(ui.card("Errors in hooks-dead")).toBeVisible();

  await page.goto("/messages?queue=hooks-dead");
  await expect(ui.row("Dead letter")).toContainText("timeout");
  await ui.button("Retry all").click();
  await ui.submit();
  await ui.expectText("Finished: 1 message retried");
  expect(await broker.counts("hooks")).toMatchObject({ ready: 1 });
});

test("a dead letter whose queue was deleted is not retried, but can be moved", async ({ page, broker, ui }) => {
  for (const queue of ["dead", "new"]) await broker.createQueue(queue);
  await broker.createQueue("old", [], { dead_letter: { routing_key: "dead" } });
  await broker.deadLetter("old", ["timeout"]);
  await broker.call("DELETE", "/queues/old");
  await page.goto("/messages?queue=dead");
  await ui.row("Dead letter").getByRole("checkbox").check();
  await ui.button("Retry selected").click();
  await expect(ui.value("Skipped: origin was deleted")).toHaveText(/^1.*use Move/);
  await expect(ui.button("Retry 0 messages")).toBeDisabled();
  await ui.button("Cancel").click();

  await ui.button("Move selected").click();
  await ui.fill({ Destination: "new" });
  await ui.submit();
  await ui.button("Move 1 message").click();
  await ui.expectText("Finished: 1 message moved");
  expect(await broker.counts("new")).toMatchObject({ ready: 1 });
});
