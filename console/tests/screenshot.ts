import { join } from "node:path";
import { test } from "./support/fixtures";

test.use({ clusterOptions: { demo: true }, deviceScaleFactor: 1.5 });

test("take the screenshot for the documentation", async ({ page, ui }) => {
  await page.goto("/");
  await ui.loaded();
  await ui.expectText("Healthy");
  await ui.expectText("Needs attention");
  await page.setViewportSize({ width: 1440, height: await page.evaluate(() => document.body.scrollHeight) });
  await ui.chart.hover();
  await page.screenshot({ path: join(import.meta.dirname, "../../docs/images/console.png") });
});
