import { join } from "node:path";
import { type BrowserContext, test as base, expect } from "@playwright/test";
import { Broker } from "./broker";
import { Cluster, type ClusterOptions } from "./cluster";
import { ConsoleUi } from "./ui";

export { expect };

interface Fixtures {
  clusterOptions: ClusterOptions;
  /** The origins that the browser may contact besides the nodes. */
  otherOrigins: string[];
  cluster: Cluster;
  broker: Broker;
  ui: ConsoleUi;
}

/** A test with its own cluster. It fails on a CSP violation, an uncaught error or a request to another origin. */
export const test = base.extend<Fixtures>({
  clusterOptions: [{}, { option: true }],
  otherOrigins: [[], { option: true }],
  cluster: async ({ clusterOptions }, use) => {
    const cluster = await Cluster.start(clusterOptions);
    await use(cluster);
    await cluster.stop();
  },
  baseURL: ({ cluster }, use) => use(cluster.url()),
  broker: ({ cluster, clusterOptions }, use) =>
    use(new Broker(cluster.url(), clusterOptions.users ? cluster.adminPassword : undefined)),
  ui: ({ page }, use) => use(new ConsoleUi(page)),
  context: async ({ context, cluster, otherOrigins, clusterOptions: { nodes = 1 } }, use) => {
    const origins = Array.from({ length: nodes }, (_, index) => cluster.url(index + 1)).concat(otherOrigins);
    const problems: string[] = [];
    context.on("weberror", (event) => problems.push(event.error().stack ?? event.error().message));
    context.on("request", (request) => {
      const url = new URL(request.url());
      // Chromium's own form controls load their icons from data: URLs.
      if (url.protocol !== "data:" && !origins.includes(url.origin)) problems.push(`foreign request: ${url}`);
    });
    await context.addInitScript(() => {
      addEventListener("securitypolicyviolation", (event) => {
        throw new Error(`CSP violation: ${event.effectiveDirective} ${event.blockedURI}`);
      });
    });
    if (process.env.CONSOLE_ASSETS) await replaceAssets(context, process.env.CONSOLE_ASSETS);
    await use(context);
    expect(problems).toEqual([]);
  },
});

/** Serves the script and styles from a directory. The page, and therefore the CSP, still come from the server. */
async function replaceAssets(context: BrowserContext, directory: string) {
  for (const name of ["console.js", "console.css"]) {
    await context.route(`**/${name}`, (route) => route.fulfill({ path: join(directory, name) }));
  }
}
