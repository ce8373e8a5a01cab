import assert from "node:assert/strict";
import type { Cluster } from "../src/api/schema";
import { expect, test } from "./support/fixtures";

test.use({ clusterOptions: { nodes: 3 } });

test("the console survives the loss of the leader, and then of its own node", async ({ page, cluster, broker, ui }) => {
  await broker.createQueue("emails", [{ delay: "1h" }]);
  const { leader_id: leader } = await broker.call<Cluster>("GET", "/cluster");
  assert(leader);
  const follower = (leader % 3) + 1;
  await page.goto(`${cluster.url(follower)}/cluster`);
  await expect(ui.value("Reachable nodes")).toHaveText("3 of 3");

  cluster.kill(leader);
  await expect(ui.row("Unreachable")).toContainText(`Node ${leader}`);
  expect(await ui.card("Namespaces").innerText()).not.toContain(`Node ${leader}`);
  await expect(ui.card("Namespaces")).toContainText(new RegExp(`Node [^${leader}]`));
  await expect(ui.value("Leader")).toHaveText(new RegExp(`Node [^${leader}]`));
  await ui.link("Queues").click();
  await ui.link("emails").click();
  await ui.act("Publish message", { Delay: "1h" });
  await expect(ui.value("Scheduled")).toHaveText("2");

  cluster.kill(follower);
  const banner = page.getByText("The cluster is not responding");
  await expect(banner).toBeVisible();
  await expect(ui.value("Scheduled")).toHaveText("2");
  cluster.restartNodes();
  await expect(banner).toBeHidden();
  await expect(ui.value("Scheduled")).toHaveText("2");
});
