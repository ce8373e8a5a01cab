import { expect, test } from "./support/fixtures";

test("a schedule is previewed with DST changes, created, triggered and deleted", async ({ page, broker, ui }) => {
  await broker.createQueue("reports");
  await page.goto("/schedules");
  await ui.button("Create schedule").click();
  await ui.fill({ Name: "daily", Queue: "reports", "Cron expression": "61 9 * * *" });
  await expect(ui.card("Preview").getByRole("alert")).toContainText("61");
  await ui.fill({ "Cron expression": "30 9 * * *", "Time zone": "Europe/Vienna" });
  await expect(ui.card("Preview")).toContainText(
    /Sun \S+ 09:30:00 UTC(\+02:00DST: clocks forward|\+01:00DST: clocks back) 1h/,
  );
  await ui.fill({ "Time zone": "Asia/Tokyo" });
  await expect(ui.card("Preview")).toContainText("09:30:00 UTC+09:00");
  await expect(ui.card("Preview")).not.toContainText("DST");
  await ui.field("Recurrence").selectOption("Fixed interval");
  await ui.fill({ "Fixed interval": "6h" });
  await ui.submit();
  await expect(ui.value("Recurrence")).toHaveText("Every 6h");

  await ui.act("Trigger");
  await expect(ui.row("Triggered manually")).toContainText("Stored");
  await ui.row("Triggered manually").getByRole("link").click();
  await expect(ui.value("Queue")).toHaveText("reports");
  await page.goBack();
  await ui.act("Pause");
  expect(await broker.schedule("daily")).toMatchObject({ paused: true });
  await ui.act("Delete");
  await ui.expectText("No schedules yet");
});

test("a firing through an exchange links to its copies", async ({ page, broker, ui }) => {
  await broker.call("PUT", "/exchanges/events", { kind: "fanout" });
  for (const queue of ["audit", "reports"]) {
    await broker.createQueue(queue);
    await broker.call("POST", "/exchanges/events/bindings", { queue });
  }
  await broker.createSchedule("sync", { every: "1s", firings_max: 2, message: { exchange: "events" } });
  await page.goto("/schedules/sync");
  await expect(ui.link("2 messages")).toHaveCount(2);
  await ui.link("2 messages").first().click();
  for (const queue of ["audit", "reports"]) await expect(ui.row(queue)).toHaveCount(1);
});

test("an edit preserves the fields that the form does not show", async ({ page, broker, ui }) => {
  const year = new Date().getFullYear() + 1;
  await broker.createQueue("reports");
  await broker.createSchedule("sync", {
    cron: "* * * * *",
    time_zone: "Europe/Vienna",
    start_at: `${year}-06-01T00:00:00Z`,
    jitter: "5s",
    misfire: "all",
    misfires_max: 3,
    overlap: "skip",
    message: { queue: "reports", body: "a\r\nb", headers: { tenant: "acme" }, priority: 4, ttl: "1h" },
  });
  const { definition } = await broker.schedule("sync");
  await page.goto("/schedules/sync");
  const lastSunday = 31 - new Date(`${year}-10-31`).getUTCDay();
  await ui.expectText(`Next DST change: October ${lastSunday}, ${year}`);
  await ui.act("Edit", { "Cron expression": "5 * * * *" });
  expect((await broker.schedule("sync")).definition).toEqual({ ...definition, cron: "5 * * * *" });
});

test("an edit does not overwrite a change that was made while the dialog was open", async ({ page, broker, ui }) => {
  const message = { queue: "reports" };
  await broker.createQueue("reports");
  await broker.createSchedule("sync", { every: "1h", message });
  await page.goto("/schedules/sync");
  await ui.button("Edit").click();
  await broker.call("PUT", "/schedules/sync?version=1", { every: "2h", message });
  await expect(ui.value("Recurrence")).toHaveText("Every 2h");
  await ui.fill({ "Fixed interval": "3h" });
  await ui.submit();
  await expect(ui.dialog.getByRole("alert")).toContainText("has changed");

  await page.keyboard.press("Escape");
  await ui.act("Edit", { "Fixed interval": "3h" });
  expect((await broker.schedule("sync")).definition.every).toBe("3h");
});
