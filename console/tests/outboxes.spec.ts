import { expect, test } from "./support/fixtures";

test("the home page shows the unhealthy outboxes of any namespace", async ({ page, cluster, broker, ui }) => {
  /** Keeps both relays reporting until `check` passes, because they would otherwise count as absent. */
  const reportUntil = (problem: string, check: () => Promise<void>) =>
    expect(async () => {
      await cluster.reportOutbox("shop", "billing", "");
      await cluster.reportOutbox("shop", "orders", problem);
      await check();
    }).toPass();
  await broker.call("PUT", "/namespaces/shop", {});

  await page.goto("/");
  const attention = ui.card("Needs attention");
  const row = /Outbox orders.*Relay problem.*in namespace shop.*2 rows are in dwell/;
  await reportUntil("2 rows are in `dwell.outbox_failed`", () =>
    expect(attention.getByRole("listitem")).toHaveText([row], { timeout: 1000 }),
  );
  await reportUntil("2 rows are in `dwell.outbox_failed`", async () => {
    await page.reload();
    await expect(ui.link("Outbox problem")).toBeVisible({ timeout: 3000 });
  });
  await ui.expectAccessible();

  await reportUntil("", () => expect(attention).toBeHidden({ timeout: 1000 }));
});
