import { expect, test } from "./support/fixtures";

test("an exchange is created, bound, unbound and deleted", async ({ page, broker, ui }) => {
  await broker.createQueue("emails");
  await page.goto("/exchanges");
  await ui.button("Create exchange").click();
  await ui.field("Type").selectOption("topic");
  await ui.fill({ Name: "shop/events" });
  await ui.submit();
  await ui.act("Add binding", { Destination: "emails", Pattern: "order.*" });
  await broker.call("POST", "/exchanges/shop%2Fevents/messages", { routing_key: "order.paid" });
  await ui.link("emails").click();
  await expect(ui.value("Ready")).toHaveText("1");

  await ui.link("shop/events").click();
  await expect(ui.button("Remove binding")).toBeVisible();
  await ui.expectAccessible();
  await ui.act("Remove binding");
  await ui.expectText("has no bindings");
  await ui.act("Delete", { "Exchange name": "shop/events" });
  await ui.expectText("No exchanges yet");
});

test("removing a binding with typed headers leaves one that differs only in the types", async ({
  page,
  broker,
  ui,
}) => {
  for (const name of ["events", "archive"]) await broker.call("PUT", `/exchanges/${name}`, { kind: "headers" });
  const typed = { to_exchange: "archive", headers: { level: "3" }, header_types: { level: "integer" } };
  await broker.call("POST", "/exchanges/events/bindings", typed);
  const rows = page.locator("tbody tr");
  await page.goto("/exchanges?search=ev");
  await expect(rows).toHaveCount(1);
  await ui.link("events").click();
  await ui.button("Add binding").click();
  await ui.field("Route to").selectOption("exchange");
  await ui.fill({ Destination: "archive", Headers: "level=3" });
  await ui.submit();
  await expect(rows).toHaveCount(2);
  await ui.row("(integer)").getByRole("button").click();
  await ui.submit();
  await expect(rows).toHaveText([/archive.*level=3$/]);
});

test("a message that is held for several queues is recalled in its holding queue", async ({ page, broker, ui }) => {
  await broker.call("PUT", "/exchanges/later", { kind: "fanout", routes_when_due: true });
  for (const queue of ["emails", "audit"]) {
    await broker.createQueue(queue);
    await broker.call("POST", "/exchanges/later/bindings", { queue });
  }
  await broker.call("POST", "/exchanges/later/messages", { id: "reminder", delay: "1h" });
  await page.goto("/messages?queue=emails&state=scheduled");
  await ui.button("Recall all").click();
  await expect(ui.value("Skipped: in a delayed exchange").getByRole("link")).toHaveText("later@delayed");
  await expect(ui.button("Recall 0 messages")).toBeDisabled();
  await ui.expectAccessible();
  await ui.button("Cancel").click();

  await ui.link("reminder").click();
  await ui.act("Recall");
  await page.getByRole("alert").filter({ hasText: "Nothing changed" }).getByRole("link").click();
  await expect(ui.value("Queue")).toHaveText("later@delayed");
  await ui.act("Recall");
  await ui.expectText("The message was recalled");
  expect(await broker.counts("later@delayed")).toMatchObject({ scheduled: 0 });
});
