import type { CalendarDefinition, Queue, WeeklyPeriod } from "../src/api/schema";
import { expect, test } from "./support/fixtures";

const DAY_MS = 86_400_000;
const DAILY: WeeklyPeriod = {
  days: ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"],
  start: "09:00",
  end: "17:00",
};

/** Returns the date in UTC that is `days` from now. */
const dateIn = (days: number) => new Date(Date.now() + days * DAY_MS).toISOString().slice(0, 10);

test("a closed queue shows its opening, and leads to its calendar", async ({ page, broker, ui }) => {
  const opening = dateIn(3);
  const dates = [0, 1, 2].map((days) => ({ date: dateIn(days), name: `Holiday ${days}` }));
  await broker.call("PUT", "/calendars/office", { weekly: [DAILY], dates } satisfies CalendarDefinition);
  await broker.createQueue("texts", [{}]);
  await page.goto("/queues/texts");
  await ui.button("Edit").click();
  await ui.expand();
  await ui.fill({ Calendar: "office" });
  await ui.submit();
  await expect(ui.dialog).toBeHidden();

  await ui.link("Queues").click();
  await expect(ui.row("texts")).toContainText("Closed");
  await expect(ui.row("texts").locator("time")).toHaveAttribute("datetime", `${opening}T09:00:00.000Z`);

  await ui.link("texts").click();
  await ui.link("office").click();
  await expect(ui.value("Monday")).toHaveText("09:00–17:00");
  await expect(ui.row("Holiday 1")).toContainText("Closed");
  await expect(ui.card("Next openings").getByRole("row").nth(1)).toContainText(`${opening} 09:00:00 UTC`);
  await expect(ui.card("Used by").getByRole("link")).toHaveText(["texts"]);

  await ui.button("Delete").click();
  await ui.submit();
  await expect(ui.dialog.getByRole("alert")).toContainText("use it");
  await broker.call("PATCH", "/queues/texts", { calendar: null });
  await ui.submit();
  await ui.expectText("No calendars yet");
});

test("a calendar whose holidays have run out needs attention", async ({ page, broker, ui }) => {
  await broker.call("PUT", "/calendars/office", { weekly: [DAILY], last_year_covered: 2020 });
  await page.goto("/");
  await expect(ui.card("Needs attention")).toContainText("Holidays run out");
  await ui.link("Calendar office").click();
  await expect(ui.value("Last year covered")).toHaveText("2020");
  await expect(page.getByRole("alert")).toContainText("add later dates");
});

test("a pause has an end, and can be ended early", async ({ page, broker, ui }) => {
  const pausedUntil = async () => (await broker.call<Queue>("GET", "/queues/texts")).settings.paused_until;
  await broker.createQueue("texts");
  await page.goto("/queues/texts");
  await ui.button("Edit").click();
  await ui.expand();
  await ui.fill({ "Paused until": `${dateIn(7)}T08:30` });
  await ui.submit();
  await expect(ui.value("Paused until")).toContainText(`${dateIn(7)} 08:30:00`);

  await ui.act("Resume");
  expect(await pausedUntil()).toBeNull();
});

test("a schedule moves to a calendar's previous working day", async ({ page, broker, ui }) => {
  await broker.call("PUT", "/calendars/fridays", { weekly: [{ ...DAILY, days: ["friday"] }] });
  await broker.createQueue("payroll");
  await broker.createSchedule("month-end", { cron: "0 18 L * *", message: { queue: "payroll" } });
  await page.goto("/schedules/month-end");
  await ui.button("Edit").click();
  await ui.fill({ Calendar: "fridays" });
  await ui.field("When closed").selectOption("previous_day");
  await ui.submit();
  await expect(ui.value("When closed")).toHaveText("Move to the previous working day");
  await expect(ui.card("Upcoming firings").locator("code").first()).toHaveText(/^Fri /);

  await ui.link("fridays").click();
  await expect(ui.card("Used by").getByRole("link")).toHaveText(["month-end"]);
});
