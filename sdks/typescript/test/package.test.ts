// Uses the packed package from the project in test/consumer.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { cpSync, mkdirSync, mkdtempSync, rmSync, symlinkSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { after, before, test } from "node:test";

const root = dirname(__dirname);
const project = mkdtempSync(join(tmpdir(), "dwell-test-"));
const tool = (name: string) => join(root, "node_modules/.bin", name);

function run(command: string, ...args: string[]): string {
  const { status, stdout, stderr } = spawnSync(command, args, { cwd: project, encoding: "utf8" });
  assert.equal(status, 0, `${stdout}${stderr}`);
  return stdout.trim();
}

before(() => {
  cpSync(join(root, "test/consumer"), project, { recursive: true });
  const installed = join(project, "node_modules/dwell-client");
  mkdirSync(installed, { recursive: true });
  run("tar", "-xzf", run("npm", "pack", "--silent", root), "-C", installed, "--strip-components=1");
  // Links need no registry, and still hide the development dependencies.
  const { dependencies, peerDependencies } = require("../package.json");
  for (const name of [...Object.keys({ ...dependencies, ...peerDependencies }), "@types/node"]) {
    const link = join(project, "node_modules", name);
    mkdirSync(dirname(link), { recursive: true });
    symlinkSync(join(root, "node_modules", name), link);
  }
});

after(() => rmSync(project, { recursive: true }));

test("`import` and `require` return the same objects", () => void run(process.execPath, "import.mjs"));

test("the package works under Jest's default settings", () => void run(tool("jest"), "--cacheDirectory=cache"));

// Checking the declarations themselves is slow, so only one run does it.
for (const options of ["--module commonjs", "--module node16 --skipLibCheck"]) {
  test(`the types resolve with ${options}`, () => {
    run(tool("tsc"), ...`${options} --target es2020 --lib es2020 --strict --noEmit types.ts`.split(" "));
  });
}
