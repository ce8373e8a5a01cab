import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import type { Queue } from "../src/api/schema";
import { test as base, expect } from "./support/fixtures";

const test = base.extend<{ failingUrl: string }>({
  // biome-ignore lint/correctness/noEmptyPattern: Playwright reads a fixture's dependencies from this pattern.
  failingUrl: async ({}, use) => {
    const server = createServer((_, response) => response.writeHead(503).end("closed for maintenance"));
    await once(server.listen(0, "127.0.0.1"), "listening");
    await use(`http://127.0.0.1:${(server.address() as AddressInfo).port}/hooks`);
    server.close().closeAllConnections();
  },
});

test("a push queue shows its destination and errors, and survives an edit", async ({
  page,
  broker,
  ui,
  failingUrl,
}) => {
  const push = { url: failingUrl, secret: `whsec_${"A".repeat(32)}` };
  await broker.createQueue("hooks", [{}], { push, attempts_max: 1 });
  await page.goto("/queues/hooks");
  await expect(ui.value("Destination")).toHaveText(failingUrl);
  await expect(page.getByRole("link", { name: "closed for maintenance" })).toBeVisible();
  await ui.expectAccessible();

  await ui.button("Edit").click();
  await ui.expand();
  await ui.fill({ "Maximum concurrency": "3" });
  await ui.submit();
  await ui.expectText("The settings were saved");
  expect(await broker.call<Queue>("GET", "/queues/hooks")).toMatchObject({
    push_signed: true,
    settings: { concurrency_max: 3, push: { url: failingUrl } },
  });
});

test("push is enabled, changed and removed in the form", async ({ page, broker, ui, failingUrl }) => {
  const queue = () => broker.call<Queue>("GET", "/queues/hooks");
  async function edit(fields: Record<string, string>) {
    await page.goto("/queues/hooks");
    await ui.button("Edit").click();
    await ui.expand();
    await ui.fill(fields);
    await ui.submit();
    await ui.expectText("The settings were saved");
  }

  await broker.createQueue("hooks");
  await edit({ "Push URL": failingUrl, "Concurrent requests": "2" });
  await ui.expectText("whsec_");
  expect(await queue()).toMatchObject({ push_signed: true, settings: { push: { url: failingUrl, concurrency: 2 } } });

  const push = { url: failingUrl, headers: { "x-token": "private" }, message_headers: ["x-tenant"] };
  await broker.call("PATCH", "/queues/hooks", { push });
  await edit({ "Request timeout": "5s" });
  await expect(page.locator("body")).not.toContainText("whsec_");
  expect(await queue()).toMatchObject({
    push_signed: true,
    settings: { push: { ...push, headers: { "x-token": "" }, timeout: "5s" } },
  });

  await edit({ "Push URL": "" });
  expect((await queue()).settings.push).toBeFalsy();
});
