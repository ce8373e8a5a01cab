import { expect, test } from "./support/fixtures";

test("the theme is remembered, and relative times ignore the browser's clock", async ({ page, broker, ui }) => {
  await broker.createQueue("emails", [{ id: "later", delay: "210m" }]);
  await page.clock.setSystemTime(new Date("2020-01-01"));
  await page.goto("/messages?queue=emails");
  await expect(ui.row("later")).toContainText("in 3h");
  await ui.button("Use dark theme").click();
  await page.reload();
  await expect(page.locator("html")).toHaveAttribute("data-theme", "dark");
});
