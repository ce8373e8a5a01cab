// Writes the README's examples to test/readme, so that they are type-checked and compiled with the tests.

import { mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";

const directory = new URL("readme/", import.meta.url);
const readme = readFileSync(new URL("../README.md", import.meta.url), "utf8");
rmSync(directory, { recursive: true, force: true });
mkdirSync(directory);
for (const [index, [, code]] of [...readme.matchAll(/^```ts\n(.*?)^```/gms)].entries()) {
  writeFileSync(new URL(`example-${index + 1}.mts`, directory), code);
}
