import assert from "node:assert/strict";
import { repeat } from "./support/broker";
import { expect, test } from "./support/fixtures";

// 100 bars of a minute that start at a bar boundary, so that the position of each message is known.
const BAR_MS = 60_000;
const FROM = (Math.ceil(Date.now() / BAR_MS) + 1000) * BAR_MS;
const timeAt = (bars: number, ms = 0) => new Date(FROM + bars * BAR_MS + ms).toISOString();

test.beforeEach(async ({ page, broker, ui }) => {
  await broker.createQueue("emails", [
    { id: "first", due_at: timeAt(50) },
    { id: "last", due_at: timeAt(51, -1) },
    { id: "next-bar", due_at: timeAt(51) },
    ...repeat(5, { due_at: timeAt(1) }),
  ]);
  await broker.createQueue("orders", [{ id: "order", due_at: timeAt(50.5) }]);
  await broker.createSchedule("digest", { dates: [timeAt(1)], message: { queue: "emails" } });
  await page.goto(`/?from=${timeAt(0)}&span=6000s`);
  await expect(ui.value("Messages due")).toHaveText("9");
});

test("a click lists a bar's messages, and a drag zooms", async ({ page, ui }) => {
  const plot = page.locator(".u-over");
  const box = await plot.boundingBox();
  assert(box);
  const overlay = await page.locator(".histogram-overlay").boundingBox();
  for (const key of ["x", "y", "width", "height"] as const) expect(overlay?.[key]).toBeCloseTo(box[key], 0);
  const at = (bars: number) => ({ x: (box.width * bars) / 100, y: box.height / 2 });
  const listed = ui.card("Messages in the selected bar").getByRole("link");

  await plot.hover({ position: at(50.5) });
  await expect(ui.chart).toContainText("3 messages");
  await plot.click({ position: at(50.5) });
  await expect(listed).toHaveText(["first", "last"]);
  await ui.field("Queue in this bar").selectOption("orders");
  await page.reload();
  await expect(listed).toHaveText(["order"]);

  await plot.dragTo(plot, { sourcePosition: at(40), targetPosition: at(60), steps: 4 });
  await expect(ui.value("Messages due")).toHaveText("4");
  await expect(page).not.toHaveURL(/bar=/);
  await page.goBack();
  await expect(ui.value("Messages due")).toHaveText("9");

  await ui.field("Queue").fill("orders");
  await page.keyboard.press("Enter");
  await expect(ui.value("Messages due")).toHaveText("1");
  await ui.link("1h").click();
  await ui.expectText("Nothing is due in this range");
  await ui.link("10y").click();
  await expect(ui.value("Messages due")).toHaveText("1");
});

test("the keyboard selects, zooms and pans", async ({ ui }) => {
  await ui.chart.press("ArrowRight");
  await expect(ui.chart).toHaveAttribute("aria-valuetext", /^5 messages and 1 firing,/);
  await ui.chart.press("Enter");
  await expect(ui.card("Messages in the selected bar").getByRole("link")).toHaveCount(5);
  await ui.chart.press("+");
  await ui.chart.press("+");
  await expect(ui.value("Messages due")).toHaveText("5");
  await ui.chart.press("PageDown");
  await expect(ui.value("Messages due")).toHaveText("0");
});
