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
