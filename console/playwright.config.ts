import { execSync } from "node:child_process";
import { defineConfig } from "@playwright/test";

// The full browser builds a window for each test, which nearly doubles the test's duration.
const FIND_CHROMIUM = "command -v chromium-headless-shell";

export default defineConfig({
  testDir: "tests",
  forbidOnly: true,
  workers: 2,
  reporter: "list",
  timeout: 300_000,
  // This exceeds the longest polling interval, which the console reaches on a slow machine.
  expect: { timeout: 90_000 },
  use: {
    launchOptions: {
      executablePath: process.env.CHROMIUM ?? execSync(FIND_CHROMIUM, { encoding: "utf8" }).trim(),
      args: ["--disable-gpu"],
    },
    viewport: { width: 1440, height: 900 },
    locale: "en-US",
    timezoneId: "America/New_York",
    screenshot: "only-on-failure",
  },
  projects: [
    { name: "journeys", testMatch: "*.spec.ts" },
    { name: "screenshot", testMatch: "screenshot.ts" },
    { name: "benchmark", testMatch: "benchmark.ts", timeout: 0 },
  ],
});
