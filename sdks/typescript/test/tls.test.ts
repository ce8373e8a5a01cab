import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { type AddressInfo, createConnection, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { pipeline } from "node:stream";
import { type TestContext, test } from "node:test";
import { type ConnectOptions, connect, Unauthenticated, Unavailable } from "dwell-client";

/** Starts a node with TLS and authentication, and returns the variables that it prints. */
async function startSecureNode(t: TestContext): Promise<Record<string, string>> {
  // `dwell dev` needs a block of consecutive ports, and exits if one of them is taken.
  for (let attempt = 0; attempt < 5; attempt++) {
    const directory = mkdtempSync(join(tmpdir(), "dwell-test-"));
    const options = ["--nodes=1", "--tls", "--users", `--port=${randomInt(20_000, 30_000)}`];
    const node = spawn(process.env.DWELL_BINARY ?? "dwell", ["dev", ...options, `--data-dir=${directory}/data`], {
      env: { PATH: process.env.PATH },
      stdio: ["ignore", "pipe", "inherit"],
    });
    const exited = once(node, "exit");
    t.after(async () => {
      node.kill();
      await exited;
      rmSync(directory, { recursive: true });
    });
    const variables: Record<string, string> = {};
    for await (const line of createInterface(node.stdout)) {
      for (const [, name = "", value = ""] of line.matchAll(/(DWELL_\w+)='?([^\s']+)/g)) variables[name] = value;
      if (line.includes(" leads ")) return variables;
    }
  }
  throw new Error("`dwell dev` did not start");
}

/** Returns the message of the `Unavailable` error that a call throws once the handshake has failed. */
async function connectionFailure(options: ConnectOptions): Promise<string> {
  const client = connect({ ...options, timeout: 1, logger: { warn() {}, error() {} } });
  const queue = client.queue("jobs");
  try {
    for (;;) {
      const error = await queue.describe().catch((error: unknown) => error);
      assert.ok(error instanceof Unavailable);
      // On a slow machine, a call can time out before the handshake ends.
      if (!/no response|Deadline exceeded/.test(error.message)) return error.message;
    }
  } finally {
    await client.close();
  }
}

test("a client uses TLS and a password from the environment", async (t) => {
  Object.assign(process.env, await startSecureNode(t));
  const client = connect();
  const queue = await client.queue("jobs").declare();
  await queue.publish("a");
  assert.equal((await (await queue.consume()).next())?.data, "a");
  await client.close();

  const wrong = connect({ password: "wrong" });
  await assert.rejects(wrong.queue("jobs").describe(), Unauthenticated);
  await wrong.close();

  const servers = `https://${process.env.DWELL_SERVER?.replace("https://", "")}`;
  assert.match(await connectionFailure({ servers, tlsCa: "" }), /certificate that `tlsCa` trusts/);
  assert.match(await connectionFailure({ servers: new URL(servers).host, tlsCa: "" }), /set `tlsCa`/);

  // The certificate is trusted, but does not cover the proxy's address.
  const proxy = createServer((socket) => {
    pipeline(socket, createConnection(Number(new URL(servers).port), "127.0.0.1"), socket, () => {});
  });
  await once(proxy.listen(0, "127.0.0.2").unref(), "listening");
  const uncovered = `127.0.0.2:${(proxy.address() as AddressInfo).port}`;
  assert.match(await connectionFailure({ servers: uncovered }), /127.0.0.2 is not in the cert/);
});
