import { expect, test } from "./support/fixtures";

test("a namespace is created with a quota, and can be used at once", async ({ page, ui }) => {
  await page.goto("/cluster");
  await ui.act("Create namespace", { Name: "shop", "Maximum queues": "5" });
  await ui.button("Create namespace").click();
  await ui.fill({ Name: "shop", "Maximum queues": "6" });
  await ui.submit();
  await expect(ui.dialog.getByRole("alert")).toContainText("already exists");
  await ui.button("Cancel").click();

  await page.getByRole("combobox", { name: "Namespace" }).selectOption("shop");
  await page.waitForURL("/cluster?namespace=shop");
  await ui.link("Queues").click();
  await ui.act("Create queue", { Name: "emails" });
  await ui.link("Cluster").click();
  await expect(ui.row("shop")).toContainText("1 of 5");
});

test("a paused namespace shows what is overdue until it is resumed", async ({ page, ui }) => {
  const counts = { messages_due: 40, messages_expiring: 2, schedules_due: 1, exact: true };
  let pause: object | null = { recovery_point: "2026-01-01T00:00:00Z", ...counts };
  await page.route("**/api/v1/pause?*", (route) => route.fulfill({ json: { pause } }));
  await page.route("**/api/v1/resume?*", (route) => {
    pause = null;
    return route.fulfill({ json: { resumed: true } });
  });
  await page.goto("/queues");
  await expect(page.getByRole("alert")).toContainText("Overdue: 40 messages and 1 schedule. 2 messages will expire");
  await ui.button("Resume namespace").click();
  await ui.submit();
  await expect(page.getByText("paused after a restore")).toBeHidden();
});
