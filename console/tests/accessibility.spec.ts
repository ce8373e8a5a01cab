import { expect, test } from "./support/fixtures";

test("every page passes axe in both themes, and fits a phone", async ({ page, broker, ui }) => {
  await broker.createQueue("dead");
  const message = { id: "welcome", json: { to: "ada" }, headers: { tenant: "acme" }, delay: "1h" };
  await broker.createQueue("emails", [message], { dead_letter: { routing_key: "dead" } });
  await broker.deadLetter("emails", ["timeout"]);
  await broker.createSchedule("digest", {
    cron: "0 9 * * *",
    time_zone: "Europe/Vienna",
    message: { queue: "emails" },
  });
  await broker.call("PUT", "/calendars/office", {
    weekly: [{ days: ["monday"], start: "09:00", end: "17:00" }],
    dates: [{ date: "2100-01-01", name: "New Year's Day" }],
  });

  const link = (name: string) => () => ui.link(name).click();
  const button = (name: string) => () => ui.button(name).click();
  const steps = [
    () => page.goto("/missing"),
    link("Timeline"),
    link("Messages"),
    link("emails"),
    link("welcome"),
    link("Queues"),
    link("emails"),
    button("Publish message"),
    button("Purge"),
    link("Retrying"),
    link("Failed jobs"),
    link("Schedules"),
    link("digest"),
    button("Edit"),
    link("Calendars"),
    link("office"),
    link("Exchanges"),
    button("Create exchange"),
    link("Connections"),
    link("Cluster"),
    button("Create namespace"),
  ];
  for (const step of steps) {
    await page.setViewportSize({ width: 1280, height: 720 });
    await step();
    await ui.expectAccessible();
    await page.setViewportSize({ width: 375, height: 720 });
    await expect(page.locator("html")).toHaveJSProperty("scrollWidth", 375);
    await page.keyboard.press("Escape");
  }
});

test("on a phone, the menu leads to a message whose body can be copied", async ({ page, context, broker, ui }) => {
  await broker.createQueue("emails", [{ id: "welcome", body: "hello", delay: "1h" }]);
  await context.grantPermissions(["clipboard-read", "clipboard-write"]);
  await page.setViewportSize({ width: 375, height: 720 });
  await page.goto("/cluster");
  await ui.button("Menu").click();
  for (const name of ["Messages", "emails", "welcome"]) await ui.link(name).click();
  await expect(ui.link("Schedules")).toBeHidden();
  await ui.button("Copy body").click();
  await ui.expectText("The body was copied");
  expect(await page.evaluate(() => navigator.clipboard.readText())).toBe("hello");
});

test("on a phone, the queues to browse fit without scrolling", async ({ page, broker, ui }) => {
  await broker.createQueue("subscription-renewals", [{ delay: "1h" }]);
  await page.setViewportSize({ width: 390, height: 720 });
  await page.goto("/messages");
  const card = ui.card("Choose what to browse");
  await expect(card.getByRole("columnheader")).toHaveText(["Queue", "Scheduled", "Ready", "Failed"]);
  expect(await card.locator(".scrollable").evaluate((element) => element.scrollWidth - element.clientWidth)).toBe(0);
});
