import assert from "node:assert/strict";
import { createRequire } from "node:module";

// With two copies of the package, a worker would not recognize a `Reject` from the other copy.
for (const entry of ["dwell-client", "dwell-client/api", "dwell-client/testing"]) {
  const imported = await import(entry);
  for (const [name, value] of Object.entries(createRequire(import.meta.url)(entry))) {
    assert.equal(imported[name], value, `${name} in ${entry}`);
  }
}
