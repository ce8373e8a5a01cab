import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { promisify } from "node:util";
import { useServer } from "./support.js";

const namespace = useServer();
const directory = join(__dirname, "readme");

for (const name of readdirSync(directory)) {
  test(`README ${name} prints what its comments say, and exits`, async () => {
    const path = join(directory, name);
    const expected = Array.from(readFileSync(path, "utf8").matchAll(/\/\/ Prints: (.*)/g), ([, line]) => `${line}\n`);
    const env = { ...(await namespace()).env, PATH: process.env.PATH, DWELL_BINARY: process.env.DWELL_BINARY };
    const { stdout } = await promisify(execFile)(process.execPath, [path], { env });
    assert.equal(stdout, expected.join(""));
  });
}
