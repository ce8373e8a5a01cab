import { repeat } from "./support/broker";
import { expect, test } from "./support/fixtures";

test("a queue lists its finished jobs, and says which ones it does not record", async ({ page, broker, ui }) => {
  await broker.createQueue("dead");
  await broker.createQueue("emails", repeat(60, { id: "old" }), { dead_letter: { routing_key: "dead" } });
  await broker.call("POST", "/bulk/recall", { filter: { id_prefix: "old" } });
  await broker.deadLetter("emails", ["no such mailbox"]);
  await broker.publish("emails", [{ id: "welcome" }, { id: "reminder", delay: "1h" }]);
  const leases = async () => [(await broker.receive("emails")).lease];
  await broker.call("POST", "/queues/emails/nack", { leases: await leases(), error: "smtp 451" });
  await broker.call("POST", "/queues/emails/ack", { leases: await leases() });

  await page.goto("/queues/emails");
  await expect(ui.value("Failed attempts")).toHaveText("2");
  await ui.link("List finished").click();
  const rows = page.locator("tbody tr");
  await expect(rows.first()).toHaveText(/welcome.*Acknowledged.*2 attempts.*smtp 451/);
  await ui.expectText("Jobs without an ID may be missing");
  await ui.expectAccessible();
  await ui.link("Next page").click();
  await expect(rows).toHaveText(Array(12).fill(/old.*Recalled/));

  await page.setViewportSize({ width: 375, height: 720 });
  await ui.link("Failed").click();
  await expect(rows).toHaveText([/Rejected.*Dead-lettered/]);
  await expect(page.locator("html")).toHaveJSProperty("scrollWidth", 375);
  await rows.getByRole("link").click();
  await expect(ui.card("Attempts")).toContainText("no such mailbox");

  await broker.createQueue("metrics", [], { history: { disabled: true } });
  await page.goto("/messages?queue=metrics");
  await ui.link("Finished jobs").click();
  await expect(page.getByRole("alert")).toContainText("This queue records no history");
});
