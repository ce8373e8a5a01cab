// Checks that the committed assets match the sources, and that they are within the size budget.

import assert from "node:assert/strict";
import { mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { gzipSync } from "node:zlib";
import { build } from "vite";

const EMBEDDED = ["console.css", "console.js", "favicon.svg", "index.html"];
const ASSETS = "../crates/http/assets";
const GZIPPED_KIB_MAX = 200;

const outDir = mkdtempSync(join(tmpdir(), "dwell-console-"));
try {
  await build({ logLevel: "warn", build: { outDir } });
  assert.deepEqual(readdirSync(outDir).sort(), EMBEDDED);
  let kib = 0;
  for (const name of EMBEDDED) {
    const built = readFileSync(join(outDir, name));
    assert(built.equals(readFileSync(join(ASSETS, name))), `${name} is out of date; run \`make -C console assets\``);
    kib += gzipSync(built).length / 1024;
  }
  console.log(`The console is ${kib.toFixed(1)} KiB gzipped.`);
  assert(kib <= GZIPPED_KIB_MAX, `the limit is ${GZIPPED_KIB_MAX} KiB`);
} finally {
  rmSync(outDir, { recursive: true });
}
