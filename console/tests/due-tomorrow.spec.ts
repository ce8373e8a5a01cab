import { expect, test } from "./support/fixtures";

const HOUR = 3_600_000;
const DAY = 24 * HOUR;
const iso = (ms: number) => new Date(ms).toISOString();

/** Returns the first and the last possible message of a range, and their neighbors outside of it. */
const around = (from: number, to: number) =>
  Object.entries({ before: from - 1, first: from, last: to - 1, after: to }).map(([id, ms]) => ({
    id,
    due_at: iso(ms),
  }));

test("tomorrow is counted from midnight to midnight in Kathmandu", async ({ page, broker, ui }) => {
  const offset = 5.75 * HOUR;
  const nextMidnight = (ms: number) => Math.ceil((ms + offset) / DAY) * DAY - offset;
  // The date must not change during the test.
  const midnight = nextMidnight(Date.now() + 120_000);
  await expect.poll(() => nextMidnight(Date.now()), { timeout: 0 }).toBe(midnight);
  await broker.createQueue("emails", around(midnight, midnight + DAY));
  await page.goto("/");
  await ui.field("Show times in").selectOption("Asia/Kathmandu");
  await ui.link("Tomorrow").click();
  await expect(ui.chart).toHaveAttribute("aria-valuetext", /^1 message .* 00:00–01:00 UTC\+05:45$/);
  await expect(ui.chart).toHaveAttribute("aria-valuemax", "23");
  await expect(ui.value("Messages due")).toHaveText("2");

  await ui.link("7d").click();
  await expect(ui.field("Bar width")).toHaveValue("day");
  await ui.chart.press("ArrowRight");
  await expect(ui.chart).toHaveAttribute("aria-valuetext", /^2 messages/);
  await ui.chart.press("Enter");
  await expect(ui.card("Messages in the selected bar").getByRole("link")).toHaveText(["first", "last"]);
  await ui.field("Show times in").selectOption("UTC");
  await expect(ui.card("Messages in the selected bar")).toBeHidden();
});

for (const { month, offset, hours } of [
  { month: 2, offset: HOUR, hours: 23 },
  { month: 9, offset: 2 * HOUR, hours: 25 },
]) {
  test(`a day of ${hours} hours is one bar`, async ({ page, broker, ui }) => {
    const lastDay = Date.UTC(new Date().getFullYear() + 1, month, 31);
    const midnight = lastDay - new Date(lastDay).getUTCDay() * DAY - offset;
    await broker.createQueue("emails", around(midnight, midnight + hours * HOUR));
    await page.goto(`/?from=${iso(midnight)}&span=${hours * 3600}s`);
    await ui.field("Show times in").selectOption("Europe/Berlin");
    await expect(ui.chart).toHaveAttribute("aria-valuetext", /Sun, .* 00:00–01:00/);
    await expect(ui.chart).toHaveAttribute("aria-valuemax", String(hours - 1));
    await ui.field("Bar width").selectOption("day");
    await expect(ui.chart).toHaveAttribute("aria-valuetext", new RegExp(`^2 messages .* Sun, .*${hours} hours`));
    await expect(ui.chart).toHaveAttribute("aria-valuemax", "0");
  });
}
