import assert from "node:assert/strict";
import { test } from "node:test";
import { Flow } from "../dist/consume/flow.js";

function demandAt100PerSecond(roundTripMs: number) {
  const flow = new Flow(200);
  flow.setMode(true);
  for (let now = 0; now < 10_000; now += 10) {
    flow.window.onDeliveries(1, now);
    flow.window.onSettling(BigInt(now), now);
    flow.window.onSettled(BigInt(now), now + roundTripMs);
  }
  return flow.takeRequests(100, false)[0]?.demand?.count;
}

test("demand covers the round trip but not a pause", () => {
  assert.deepEqual([5, 200].map(demandAt100PerSecond), [5, 44]);
});
