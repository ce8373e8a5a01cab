import type { Page } from "@playwright/test";
import { expect, test } from "./support/fixtures";

test.use({ clusterOptions: { users: true } });

const ACTIONS = /^(Add|Remove|Create|Edit|Delete|Pause|Purge|Publish|Trigger|Run|Retry|Move|Reschedule|Recall)\b/;
const PAGES = [
  "/",
  "/queues",
  "/queues/emails",
  "/messages?queue=emails",
  "/failed?queue=dead",
  "/retrying",
  "/exchanges",
  "/exchanges/events",
  "/connections",
  "/cluster",
  "/schedules/digest",
];

const actions = (page: Page) => page.getByRole("button", { name: ACTIONS });
const logIn = (page: Page) => page.request.post("/api/v1/session", { data: { user: "ada", password: "ada-password" } });

test.beforeEach(async ({ broker }) => {
  await broker.createQueue("dead");
  await broker.createQueue("emails", [{ id: "secret", body: "secret", delay: "1h" }], {
    dead_letter: { routing_key: "dead" },
  });
  await broker.deadLetter("emails", ["secret"]);
  await broker.call("PUT", "/exchanges/events", {});
  for (const queue of ["emails", "dead"]) await broker.call("POST", "/exchanges/events/bindings", { queue });
  await broker.createSchedule("digest", { every: "1h", message: { queue: "emails", body: "secret" } });
});

test("a viewer sees no content, actions or errors", async ({ page, cluster, ui }) => {
  cluster.addUser("ada", "ada-password", ["--view", ".*"]);
  await logIn(page);
  for (const path of PAGES) {
    await page.goto(path, { waitUntil: "networkidle" });
    await ui.expectText("ada");
    expect(await page.content(), path).not.toContain("secret");
    await expect(actions(page).or(ui.button("Try again")), path).toHaveCount(0);
  }
  await ui.expectText("You need the browse permission");
  await expect(ui.link("Connections")).toHaveCount(0);
});

test("a viewer who may browse sees content, but no actions", async ({ page, cluster, ui }) => {
  cluster.addUser("ada", "ada-password", ["--browse", ".*"]);
  await logIn(page);
  await page.goto("/messages?queue=emails");
  const message = await ui.link("secret").getAttribute("href");
  for (const path of [...PAGES, String(message)]) {
    await page.goto(path, { waitUntil: "networkidle" });
    await expect(actions(page).or(ui.button("Try again")), path).toHaveCount(0);
  }
  await ui.expectText("secret");
});

test("actions follow the permissions on each queue", async ({ page, cluster }) => {
  cluster.addUser("ada", "ada-password", ["--configure", "emails", "--recall", "dead"]);
  await logIn(page);
  await page.goto("/queues/emails");
  await expect(actions(page)).toHaveText(["Pause", "Edit", "Delete"]);
  await page.goto("/queues/dead");
  await expect(actions(page)).toHaveText(["Purge"]);
});

test("a binding can be removed only with write on its destination", async ({ page, cluster, ui }) => {
  cluster.addUser("ada", "ada-password", ["--view", ".*", "--read", "events", "--write", "emails"]);
  await logIn(page);
  await page.goto("/exchanges/events", { waitUntil: "networkidle" });
  await expect(ui.row("emails").getByRole("button")).toBeVisible();
  await expect(ui.row("dead").getByRole("button")).toHaveCount(0);
  await ui.act("Remove binding");
});
