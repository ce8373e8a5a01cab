import type { Request } from "@playwright/test";
import { repeat } from "./support/broker";
import { expect, test } from "./support/fixtures";
import type { ConsoleUi } from "./support/ui";

test.use({ clusterOptions: { users: true } });

async function logIn(ui: ConsoleUi, user: string, password: string) {
  await ui.fill({ "User name": user, Password: password });
  await ui.button("Log in").click();
}

test("logging in keeps the link and allows writes, and logging out ends the session", async ({ page, cluster, ui }) => {
  await page.goto("/queues");
  await logIn(ui, "admin", "wrong");
  await expect(page.getByRole("alert")).toBeVisible();
  await ui.expectAccessible();
  await logIn(ui, "admin", cluster.adminPassword);
  await ui.act("Create queue", { Name: "emails" });
  await page.reload();
  await ui.act("Pause");
  await ui.button("Log out").click();
  await expect(ui.heading).toHaveText("Log in");
  expect((await page.request.get("/api/v1/queues")).status()).toBe(401);
});

test("after a session expires, a user limited to one queue sees no other", async ({ page, cluster, broker, ui }) => {
  await broker.createQueue("emails", repeat(2, { delay: "1h" }));
  await broker.createQueue("payroll", repeat(5, { delay: "1h" }));
  await broker.createSchedule("payroll", { every: "1h", message: { queue: "payroll" } });
  cluster.addUser("mailer", "mailer-password", ["--read", "emails"]);
  await page.goto("/");
  await logIn(ui, "admin", cluster.adminPassword);
  await expect(ui.value("Scheduled")).toHaveText("7");

  await page.context().clearCookies();
  await ui.expectText("Your session has expired");
  await logIn(ui, "mailer", "mailer-password");
  expect(await ui.value("Scheduled").textContent()).toBe("2");
  await expect(ui.value("Schedule firings")).toHaveText("0");
  for (const section of ["Timeline", "Messages", "Failed jobs", "Schedules", "Cluster", "Queues"]) {
    await ui.link(section).click();
    await ui.loaded();
    expect(await page.content()).not.toContain("payroll");
    await expect(ui.button("Try again")).toBeHidden();
  }
  await ui.link("emails").click();
  await expect(ui.value("Scheduled")).toHaveText("2");
  await expect(ui.button("Publish message")).toBeHidden();
});

test("only the user's input counts as activity", async ({ page, cluster, ui }) => {
  await page.clock.install();
  await page.goto("/cluster");
  await logIn(ui, "admin", cluster.adminPassword);
  await ui.expectText("Healthy");
  await ui.loaded();
  const isActivity = (request: Request) => !request.headers()["x-dwell-background"];
  const [poll] = await Promise.all([page.waitForRequest("**/api/**"), page.clock.fastForward("02:00")]);
  expect(isActivity(poll)).toBe(false);
  await Promise.all([page.waitForRequest(isActivity), ui.link("Schedules").click()]);
});

test.describe("on three nodes", () => {
  test.use({ clusterOptions: { users: true, nodes: 3 } });

  test("a session outlives its node, and logins work without a quorum", async ({ page, cluster, ui }) => {
    await page.goto("/cluster");
    await logIn(ui, "admin", cluster.adminPassword);
    await expect(ui.heading).toHaveText("Cluster");
    cluster.kill(1);
    cluster.kill(2);
    await page.goto(`${cluster.url(3)}/cluster`);
    await ui.button("Log out").click();
    await ui.expectText("the cluster did not confirm it");
    expect(await page.context().cookies()).toEqual([]);
    await logIn(ui, "admin", cluster.adminPassword);
    await expect(ui.heading).toHaveText("Cluster");
  });
});
