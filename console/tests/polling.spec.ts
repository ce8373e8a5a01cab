import { expect, test } from "./support/fixtures";

test("a page loads each resource once, and polls only while it is visible", async ({ page, broker, ui }) => {
  await broker.createQueue("emails");
  const requests: string[] = [];
  page.on("request", (request) => requests.push(...(request.url().match(/(?<=api\/v1\/)[^?]+/) ?? [])));
  const setVisibility = (value: string) => {
    Object.defineProperty(document, "visibilityState", { value, configurable: true });
  };

  await page.addInitScript(setVisibility, "hidden");
  await page.clock.install();
  await page.goto("/queues/emails");
  await expect(ui.value("Ready")).toHaveText("0");
  await ui.expectText("Healthy");
  await ui.loaded();
  await page.clock.fastForward("02:00");
  await broker.publish("emails", [{}]);
  expect(requests.sort()).toEqual([
    "cluster",
    "delay-queues",
    "namespaces",
    "pause",
    "queues/emails",
    "queues/emails/bindings",
    "queues/emails/consumers",
    "queues/emails/samples",
    "session",
  ]);

  await page.evaluate(setVisibility, "visible");
  await page.clock.fastForward("02:00");
  await expect(ui.value("Ready")).toHaveText("1");
});

test("slow responses do not lengthen the cluster page's polling interval", async ({ page, broker, ui }) => {
  const status = await broker.call<object>("GET", "/cluster");
  let term = 0;
  await page.route("**/api/v1/cluster", async (route) => {
    await page.clock.runFor(2000);
    await route.fulfill({ json: { ...status, term: ++term } });
  });
  // Only the test advances the clock, so the result does not depend on the machine's speed.
  await page.clock.install({ time: 0 });
  await page.clock.pauseAt("2020-01-01");
  await page.goto("/cluster");
  for (const expected of ["1", "2", "3"]) {
    const shownTerm = async () => {
      await page.clock.runFor(20);
      return ui.value("Raft term").allTextContents();
    };
    await expect.poll(shownTerm).toEqual([expected]);
    if (expected !== "3") await page.clock.runFor(5000);
  }
});
