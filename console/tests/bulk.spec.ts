import { repeat } from "./support/broker";
import { expect, test } from "./support/fixtures";

test("a bulk action counts first, and changes exactly the matches", async ({ page, broker, ui }) => {
  // The server's first batch examines only the messages that do not match.
  await broker.createQueue("emails");
  for (const count of [1000, 1000, 1]) await broker.publish("emails", repeat(count, { delay: "1h" }));
  await broker.publish("emails", repeat(60, { delay: "2h", headers: { tenant: "acme" } }));
  await page.goto("/messages?queue=emails&header=tenant%3Dacme");
  await expect(ui.row("tenant=acme")).toHaveCount(60);

  await ui.button("Reschedule all").click();
  await ui.fill({ Delay: "0s" });
  await ui.submit();
  await ui.expectText("60 messages in emails will be rescheduled");
  expect(await broker.counts("emails")).toMatchObject({ ready: 0 });
  await ui.submit();
  await ui.expectText("Finished: 60 messages rescheduled");
  expect(await broker.counts("emails")).toMatchObject({ ready: 60, scheduled: 2001 });
});

test("a progress stream that ends early has an unknown outcome", async ({ page, broker, ui }) => {
  await broker.createQueue("emails", repeat(3, { delay: "1h" }));
  await page.goto("/messages?queue=emails");
  await ui.button("Recall all").click();
  await expect(ui.button("Recall 3 messages")).toBeEnabled();
  const body = '{"done":false,"mutated":2,"holding_queues":[]}\n{"done":tr';
  await page.route("**/bulk/recall?*", (route) => route.fulfill({ body }));
  await ui.submit();
  await expect(ui.dialog).toContainText(/Outcome unknown.*At least 2 messages recalled/);
  await expect(ui.dialog).not.toContainText("Finished");
});

test("bulk actions are not offered while a condition is not applied", async ({ page, broker, ui }) => {
  await broker.createQueue("emails", [{ delay: "1h" }, { delay: "1h", headers: { tenant: "acme" } }]);
  for (const condition of ["state=redy", "headers=a%3D1", "header=a%3D1&header=b%3D2"]) {
    await page.goto(`/messages?queue=emails&${condition}`);
    await expect(page.getByRole("alert")).toContainText("The URL");
    await expect(ui.button("Recall all")).toBeHidden();
  }
  await ui.link("Clear the search").click();
  await expect(ui.button("Recall all")).toBeVisible();
  await ui.field("Header").pressSequentially("tenant=acme");
  await expect(ui.button("Recall all")).toBeHidden();
  await ui.button("Search").click();
  await ui.button("Recall all").click();
  await expect(ui.button("Recall 1 message")).toBeEnabled();
});

test("Stop ends a bulk action, but a double click or the Back button does not", async ({ page, broker, ui }) => {
  await broker.createQueue("emails", [{}]);
  await page.goto("/queues");
  await ui.link("emails").click();
  await ui.button("Purge").click();
  await expect(ui.button("Recall 1 message")).toBeEnabled();
  await page.route("**/bulk/recall?*", () => {});
  await Promise.all([page.waitForRequest("**/bulk/recall?*"), ui.submit()]);
  await ui.button("Stop").dispatchEvent("click", { detail: 2 });
  await page.goBack();
  await expect(page).toHaveTitle("Queues · Dwell");

  const aborted = page.waitForEvent("requestfailed", (request) => request.url().includes("/bulk/recall"));
  await ui.button("Stop").click();
  await aborted;
  await expect(ui.dialog).toContainText("Stopped. More messages may have been recalled");
});

test("a move that skips messages is not shown as a success", async ({ page, broker, ui }) => {
  await broker.createQueue("old", repeat(3, {}));
  await broker.createQueue("new", [], { messages_max: 2 });
  await page.goto("/messages?queue=old");
  await ui.button("Move all").click();
  await ui.fill({ Destination: "new" });
  await ui.submit();
  await ui.button("Move 2 messages").click();
  await expect(ui.dialog.getByRole("alert")).toHaveText("Incomplete: 2 messages moved, 1 skipped.");
  await expect(ui.value("Skipped: destination is full")).toHaveText(/^1Try again/);
  expect(await broker.counts("old")).toMatchObject({ ready: 1 });
});
