import { mkdirSync, writeFileSync } from "node:fs";
import type { Page } from "@playwright/test";
import { test as base, expect } from "./support/fixtures";
import { CLIENT_SECRET, IdentityProvider } from "./support/identityProvider";
import { ConsoleUi } from "./support/ui";

const ADA = "ada@example.com";
const BUTTON = "Log in with single sign-on";
const FINISH = "/api/v1/session/sso/finish";
const TICK = { every: "1s", message: { queue: "emails" } };

const test = base.extend<{ nodes: number; trustsProvider: boolean; lifetime: string; provider: IdentityProvider }>({
  nodes: [1, { option: true }],
  trustsProvider: [true, { option: true }],
  lifetime: ["1h", { option: true }],
  ignoreHTTPSErrors: true,
  // biome-ignore lint/correctness/noEmptyPattern: Playwright reads a fixture's dependencies from this pattern.
  provider: async ({}, use, { outputDir }) => {
    mkdirSync(outputDir, { recursive: true });
    const provider = await IdentityProvider.start(outputDir);
    provider.accounts.ada = { email: ADA, groups: ["support", "on-call", "unmapped"] };
    await use(provider);
    provider.stop();
  },
  otherOrigins: ({ provider }, use) => use([provider.issuer]),
  clusterOptions: ({ provider, nodes, trustsProvider, lifetime }, use, testInfo) => {
    const secretFile = testInfo.outputPath("client-secret");
    writeFileSync(secretFile, `${CLIENT_SECRET}\n`, { mode: 0o600 });
    function settings(consoleUrl: string) {
      provider.serve(consoleUrl);
      return {
        DWELL_OIDC_ISSUER: provider.issuer,
        DWELL_OIDC_CLIENT_ID: "dwell",
        DWELL_OIDC_CLIENT_SECRET_FILE: secretFile,
        DWELL_OIDC_REDIRECT_URL: `${consoleUrl}/login/callback`,
        DWELL_OIDC_GROUPS: `[{group="support", view="emails"}, {group="on-call", configure="emails"},
          {group="dev", configure=".*", write=".*", read=".*"}]`,
        DWELL_OIDC_SCHEDULE_LIFETIME_MS: lifetime,
        NO_PROXY: "localhost",
        ...(trustsProvider && { DWELL_OIDC_CA_FILE: provider.certificateFile }),
      };
    }
    return use({ nodes, users: true, settings });
  },
});

/** Logs in from the page at `url`, in a browser that has no session with the console or the provider. */
async function signOn(page: Page, account: string, url = "/queues") {
  const ui = new ConsoleUi(page);
  await page.context().clearCookies();
  await page.goto(url);
  await ui.button(BUTTON).click();
  await ui.fill({ Account: account });
  await ui.button("Continue").click();
}

/** Declares a schedule or a queue in the page's session. */
async function put(page: Page, path: string, data: object) {
  const headers = { "X-CSRF-Token": (await (await page.request.get("/api/v1/session")).json()).csrf_token };
  return page.request.put(`/api/v1${path}`, { headers, data });
}

const suspended = (reason: string) => ({ paused: true, warnings: [expect.stringContaining(reason)] });

test("a schedule needs its owner's group, and a push URL is refused", async ({ page, broker, provider, ui }) => {
  const logIn = async (group: string) => {
    provider.accounts.ada = { email: ADA, groups: [group] };
    await signOn(page, "ada");
    await ui.expectText(ADA);
  };
  await broker.createQueue("emails");
  await logIn("dev");
  await expect(await put(page, "/schedules/tick", TICK)).toBeOK();
  const push = await put(page, "/queues/hooks", { push: { url: "http://127.0.0.1/" } });
  expect(await push.json()).toMatchObject({ code: "permission_denied" });

  await logIn("support");
  await expect.poll(() => broker.schedule("tick")).toMatchObject(suspended("may not write"));
  await logIn("dev");
  await expect.poll(() => broker.schedule("tick")).toMatchObject({ paused: false });
});

test.describe("with a short schedule lifetime", () => {
  test.use({ lifetime: "3s" });

  test("a schedule is suspended until its owner logs in again", async ({ page, broker, provider, ui }) => {
    await broker.createQueue("emails");
    provider.accounts.ada = { email: ADA, groups: ["dev"] };
    await signOn(page, "ada");
    await ui.expectText(ADA);
    await expect(await put(page, "/schedules/tick", TICK)).toBeOK();
    await expect.poll(() => broker.schedule("tick")).toMatchObject(suspended("has not logged in"));
    const { fired } = await broker.schedule("tick");
    await signOn(page, "ada");
    await expect.poll(async () => (await broker.schedule("tick")).fired).toBeGreaterThan(fired);
  });
});

test("groups decide what a user may do, at every login", async ({ page, cluster, broker, provider, ui }) => {
  await broker.createQueue("emails");
  await broker.createQueue("payroll");
  await signOn(page, "ada", "/queues/emails");
  await ui.act("Pause");
  expect((await page.request.get("/api/v1/queues/payroll")).status()).toBe(403);
  expect(cluster.run(["user", "list"])).toMatch(/ada@example.com .* oidc/);
  await expect.poll(() => cluster.log(1)).toMatch(/"user_provisioned".*"groups":\["support","on-call"\]/);
  await expect.poll(() => cluster.log(1)).toContain('"credentials":"oidc"');

  provider.accounts.ada = { email: ADA, groups: ["support"] };
  await signOn(page, "ada");
  await ui.expectText(ADA);
  const headers = { "X-CSRF-Token": (await (await page.request.get("/api/v1/session")).json()).csrf_token };
  const deletion = await page.request.delete("/api/v1/queues/emails", { headers });
  expect(await deletion.json()).toMatchObject({ code: "permission_denied" });

  const earlierSession = await page.context().cookies();
  provider.accounts.ada = { email: ADA, groups: ["unmapped"] };
  await signOn(page, "ada");
  await expect(page.getByRole("alert")).toContainText("has no access");
  await ui.expectAccessible();
  await page.context().addCookies(earlierSession);
  expect((await page.request.get("/api/v1/session")).status()).toBe(401);
});

test("removal ends the session, and a login works after a key rotation", async ({ page, cluster, provider, ui }) => {
  await signOn(page, "ada");
  await ui.expectText(ADA);
  cluster.run(["user", "remove", ADA, "--yes"]);
  expect((await page.request.get("/api/v1/session")).status()).toBe(401);
  provider.serve(cluster.url());
  await signOn(page, "ada");
  await ui.expectText(ADA);
});

test("a canceled login and a local user's name are refused", async ({ page, cluster, provider }) => {
  await signOn(page, "");
  await expect(page.getByRole("alert")).toContainText("access_denied");
  provider.accounts.eve = { email: "admin", groups: ["support"] };
  await signOn(page, "eve");
  await expect(page.getByRole("alert")).toContainText("belongs to another account");
  expect((await page.request.get("/api/v1/session")).status()).toBe(401);
  await expect.poll(() => cluster.log(1)).toMatch(/belongs to another account.*"login_refused"/);
});

test("a callback works once, in its own tab, and stays on the console", async ({ page, cluster, request, ui }) => {
  const finished = page.waitForRequest(`**${FINISH}`);
  await signOn(page, "ada", `${cluster.url()}//evil.example/?q=1`);
  await ui.expectText(ADA);
  expect(page.url()).toBe(`${cluster.url()}//evil.example/?q=1`);
  const data = (await finished).postDataJSON();
  expect((await request.post(FINISH, { data })).status()).toBe(401);

  await page.context().clearCookies();
  await page.goto(`/login/callback?${data.query}`);
  await expect(page.getByRole("alert")).toContainText("not started in this tab");
  for (const secret of [CLIENT_SECRET, data.secret, new URLSearchParams(data.query).get("code")]) {
    expect(cluster.log(1)).not.toContain(secret);
  }
});

test.describe(() => {
  test.use({ trustsProvider: false });

  test("with an untrusted provider, only local users can log in", async ({ page, cluster, ui }) => {
    await page.goto("/");
    await ui.button(BUTTON).click();
    await expect(page.getByRole("alert")).toContainText("unreachable or misconfigured");
    await expect.poll(() => cluster.log(1)).toMatch(/single sign-on failed.*certificate/);
    await ui.fill({ "User name": "admin", Password: cluster.adminPassword });
    await ui.button("Log in").click();
    await expect(ui.button("Log out")).toBeVisible();
  });
});

test.describe(() => {
  test.use({ nodes: 3 });

  test("any node starts or finishes a login, and a known user needs no quorum", async ({ page, cluster, ui }) => {
    for (const node of [2, 3]) {
      const [url, headers] = [cluster.url(node) + FINISH, { "Content-Type": "application/json" }];
      await page.route(`**${FINISH}`, async (route) =>
        route.fulfill({ response: await route.fetch({ url, headers }) }),
      );
      await signOn(page, "ada", `${cluster.url(node)}/schedules`);
      await expect(ui.heading).toHaveText("Schedules");
      await page.unroute(`**${FINISH}`);
    }
    cluster.kill(2);
    cluster.kill(3);
    await signOn(page, "ada", "/cluster");
    await ui.expectText(ADA);
  });
});
