import { expect, test } from "./support/fixtures";

test("a queue is created, published to, paused and purged", async ({ page, broker, ui }) => {
  await page.goto("/queues");
  await ui.expectText("No queues yet");
  await ui.button("Create queue").click();
  await ui.expand();
  await ui.fill({ Name: "emails", "Maximum messages": "100" });
  await ui.submit();
  await expect(ui.value("Limits")).toHaveText("100 messages");
  await ui.act("Publish message", { Body: "hello", Headers: "a=1\nb=2" });
  expect(await broker.receive("emails")).toMatchObject({ body: "hello", headers: { a: "1", b: "2" } });
  await ui.act("Publish message", { Delay: "2d" });
  await ui.act("Pause");
  await ui.expectText("Paused");

  await ui.button("Purge").click();
  await ui.submit();
  await ui.expectText("Incomplete: 1 message recalled, 1 skipped");
  await expect(ui.value("Skipped: leased")).toHaveText(/^1Try again/);
  await ui.button("Close").click();
  await ui.button("Purge").click();
  await page.getByLabel("Include leased messages").check();
  await ui.submit();
  await ui.expectText("Finished: 1 message recalled");
  expect(await broker.counts("emails")).toMatchObject({ scheduled: 0, leased: 0 });
});

test("retrying a publish whose response was lost stores one message", async ({ page, broker, ui }) => {
  await broker.createQueue("emails");
  await page.goto("/queues/emails");
  await page.route("**/messages?*", (route) => route.fetch().then(() => route.abort()), { times: 1 });
  await ui.button("Publish message").click();
  await ui.submit();
  await ui.expectText("Outcome unknown");
  expect(await broker.counts("emails")).toMatchObject({ ready: 1 });

  await ui.fill({ Delay: "soon" });
  await ui.submit();
  await expect(ui.dialog).toContainText(/soon.*An earlier attempt may have taken effect/);
  await ui.fill({ Delay: "" });
  await ui.submit();
  await ui.expectText("The message was published");
  expect(await broker.counts("emails")).toMatchObject({ ready: 1 });
});

test("queues are paged, searched and separated by namespace", async ({ page, broker, ui }) => {
  await Promise.all(Array.from({ length: 52 }, (_, index) => broker.createQueue(`queue-${100 + index}`)));
  await broker.call("PUT", "/namespaces/staging", {});
  await broker.call("PUT", "/queues/staged?namespace=staging", {});
  const names = page.getByRole("table").getByRole("link");
  await page.goto("/messages?id=missing");
  await ui.expectText("Searched 0 messages in 52 queues");
  await ui.link("Queues").click();
  await ui.link("Next page").click();
  await expect(names).toHaveText(["queue-150", "queue-151"]);
  await ui.field("Search by name").pressSequentially("107");
  await expect(names).toHaveText(["queue-107"]);

  await page.getByLabel("Namespace").selectOption("staging");
  await expect(names).toHaveText(["staged"]);
  await names.click();
  await expect(page).toHaveURL("/queues/staged?namespace=staging");
  await expect(ui.value("Ready")).toHaveText("0");
});

test("a queue's consumers and bindings are paged separately", async ({ page, broker, ui }) => {
  await broker.createQueue("emails");
  await page.route("**/consumers?*", (route) => route.fulfill({ json: { consumers: [], next_page_token: "next" } }));
  await page.goto("/queues/emails");
  await ui.link("Next page").click();
  await expect(ui.card("Consumers")).toContainText("First page");
  await expect(ui.card("Bindings")).toContainText(/routes to this queue\.$/);
});
