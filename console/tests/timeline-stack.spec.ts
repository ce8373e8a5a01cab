import { expect, test } from "@playwright/test";
import { stack } from "../src/pages/timeline/stack";

test("a firing is as high as a message", () => {
  const { max, messages, firings } = stack([
    { messages: 60, firings: 3 },
    { messages: 0, firings: 3 },
    { messages: 3, firings: 0 },
  ]);
  expect(messages).toEqual([60, 0, 3]);
  expect(firings).toEqual([63, 3, 0]);
  expect(max).toBeGreaterThan(63);
});

test("one firing remains visible on a million messages", () => {
  const { max, firings } = stack([{ messages: 1_000_000, firings: 1 }]);
  expect(firings[0]).toBeGreaterThan(1_010_000);
  expect(firings[0]).toBeLessThan(max);
});
