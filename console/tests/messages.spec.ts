import { expect, test } from "./support/fixtures";

test("a message is found, rescheduled, run and recalled", async ({ page, broker, ui }) => {
  const body = '{"id":12345678901234567890,"2":[1.10,{}],"1":"a, \\"b\\""}';
  await broker.createQueue("emails", [
    { id: "welcome", body, delay: "1h", headers: { tenant: "a=b" } },
    { id: "other", delay: "1h" },
  ]);
  await page.goto("/messages");
  await ui.fill({ Header: "tenant=a=b" });
  await ui.button("Search").click();
  await expect(ui.card("1 message found").getByRole("link")).toHaveText(["welcome", "emails"]);
  await ui.link("welcome").click();
  expect(await page.locator("pre").textContent()).toBe(
    '{\n  "id": 12345678901234567890,\n  "2": [\n    1.10,\n    {}\n  ],\n  "1": "a, \\"b\\""\n}',
  );

  const date = `${new Date().getFullYear() + 1}-07-01`;
  await ui.button("Reschedule").click();
  await ui.field("Due").selectOption("At a time");
  await ui.fill({ "Time (America/New_York)": `${date}T09:30` });
  await ui.submit();
  await expect(ui.value("Due")).toContainText(`${date} 09:30:00 UTC-04:00`);
  await ui.field("Show times in").selectOption("UTC");
  await expect(ui.value("Due")).toContainText(`${date} 13:30:00 UTC`);

  await ui.act("Run now");
  expect(await broker.counts("emails")).toMatchObject({ ready: 1, scheduled: 1 });
  await ui.act("Recall");
  await ui.expectText("This message is not in the queue");

  await ui.link("Messages").click();
  await ui.fill({ "Message ID": "welcome" });
  await ui.button("Search").click();
  await expect(ui.card("emails").getByRole("listitem")).toContainText(["Published", "Rescheduled", "Recalled"]);
});

test("a recall reports that a consumer leased the message first", async ({ page, broker, ui }) => {
  await broker.createQueue("emails", [{ id: "binary", body: "AAEC", encoding: "base64" }]);
  await page.goto("/messages?queue=emails&state=ready");
  await ui.link("binary").click();
  await expect(ui.card("Body")).toContainText(/Base64.*AAEC/);
  await broker.receive("emails");
  await ui.act("Recall");
  await ui.expectText("Nothing changed: the message is leased");
});

test("markup and URL syntax in names and bodies are shown as text", async ({ page, broker, ui }) => {
  const text = '<i>a</i> 100% %2F %25 ?b=c&d+e#"ü"';
  const message = { id: text, body: text, content_type: "text/html", headers: { note: text }, delay: "1h" };
  await broker.createQueue("dead");
  await broker.createQueue(text, [message], { dead_letter: { routing_key: "dead" } });
  await broker.deadLetter(text, [text]);
  await broker.createSchedule(text, { every: "1h", message: { queue: text } });

  await page.goto("/");
  await ui.card("Top queues").getByRole("link", { name: text }).click();
  await expect(ui.field("Queue")).toHaveValue(text);
  await ui.card("Next firings").getByRole("link", { name: text }).click();
  await expect(ui.heading).toHaveText(text);
  await ui.link(text).click();
  await ui.link("List scheduled").click();
  await ui.link(text).click();
  await page.reload();
  for (const element of [ui.heading, ui.value("Queue"), ui.value("note"), page.locator("pre")]) {
    await expect(element).toHaveText(text);
  }
  await ui.link("Failed jobs").click();
  await expect(ui.card("Errors in dead").getByRole("table").getByRole("link")).toHaveText([/^<i>a<\/i> /, text]);
});
