import { once } from "node:events";
import { connect } from "node:net";
import type { ConnectionPage } from "../src/api/schema";
import { expect, test } from "./support/fixtures";

test.use({ clusterOptions: { nodes: 3 } });

test("connections are listed across nodes and pages, and a missing node is named", async ({
  page,
  cluster,
  broker,
  ui,
}) => {
  await broker.createQueue("emails");
  cluster.startStuckWorker("emails");
  await page.goto("/connections?search=default");
  await expect(ui.row("gRPC").first()).toContainText(/127\.0\.0\.1:\d+.*default.*Node \d/);
  await expect(ui.row("tonic/").first()).toContainText("gRPC");

  // A node closes a silent connection after a while, so each attempt opens its own.
  await expect(async () => {
    const sockets = [1, 1, 2, 3, 3].map((node) => connect(cluster.port(node, "amqp"), "127.0.0.1"));
    try {
      await Promise.all(sockets.map((socket) => once(socket, "connect")));
      const addresses = [];
      for (let token: string | null | undefined = ""; token != null;) {
        const found: ConnectionPage = await broker.call("GET", `/connections?page_size=2&page_token=${token}`);
        addresses.push(...found.connections.filter((it) => it.protocol === "amqp").map((it) => it.address));
        token = found.next_page_token;
      }
      expect(addresses).toEqual(sockets.map((socket) => `127.0.0.1:${socket.localPort}`));
    } finally {
      for (const socket of sockets) socket.destroy();
    }
  }).toPass();

  cluster.kill(3);
  await page.goto("/connections");
  await ui.expectText("Node 3 did not respond");
  await expect(ui.row("AMQP")).toHaveCount(0);
});
