import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { generateKeyPairSync, sign } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { type AddressInfo, createConnection, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, type TestContext, test } from "node:test";
import {
  type Client,
  type ConnectOptions,
  connect,
  OutcomeUnknown,
  PermissionDenied,
  Unauthenticated,
} from "dwell-client";
import { AddUserRequest, SetPermissionRequest, UsersService } from "dwell-client/api";
import { delayAttempt } from "./support.js";

const directory = mkdtempSync(join(tmpdir(), "dwell-test-"));
const path = (name: string) => join(directory, name);
const issuer = generateKeyPairSync("ed25519");
const trusting: ConnectOptions = { tlsCa: path("node.crt") };
let stopNode = async () => {};

/** Writes a certificate for `name` and 127.0.0.1, and its key. Node.js cannot create certificates. */
function selfSign(name: string): void {
  const key = `-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout ${name}.key`;
  const names = `-subj /CN=${name} -addext subjectAltName=IP:127.0.0.1`;
  const command = `req -x509 -config /dev/null ${key} ${names} -out ${name}.crt`;
  execFileSync("openssl", command.split(" "), { cwd: directory, stdio: "pipe" });
}

/** Returns an address for a server. An accepted connection stops the kernel from reassigning its port. */
async function reserveAddress(): Promise<string> {
  const listener = createServer((socket) => socket.unref());
  await once(listener.listen(0, "127.0.0.1"), "listening");
  const { port } = listener.address() as AddressInfo;
  createConnection(port, "127.0.0.1").unref();
  await once(listener, "connection");
  listener.close();
  return `127.0.0.1:${port}`;
}

// Neither the test server nor `dwell dev` accepts client certificates or tokens.
before(async () => {
  selfSign("node");
  selfSign("worker");
  writeFileSync(path("password"), "admin-password");
  writeFileSync(path("jwks.json"), JSON.stringify({ keys: [issuer.publicKey.export({ format: "jwk" })] }));
  trusting.servers = await reserveAddress();
  const env = {
    PATH: process.env.PATH,
    RUST_LOG: "error",
    DWELL_DATA_DIR: path("data"),
    DWELL_DISK_FREE_WATERMARK_BYTES: "0",
    DWELL_CLIENT_ADDRESS: trusting.servers,
    DWELL_PEER_ADDRESS: await reserveAddress(),
    DWELL_HTTP_ADDRESS: await reserveAddress(),
    DWELL_AMQP_ENABLED: "false",
    DWELL_API_ENABLED: "false",
    DWELL_CLIENT_TLS_CERTIFICATE_FILE: path("node.crt"),
    DWELL_CLIENT_TLS_KEY_FILE: path("node.key"),
    DWELL_CLIENT_TLS_CA_FILE: path("worker.crt"),
    DWELL_CLIENT_TLS_CERTIFICATE_REQUIRED: "false",
    DWELL_AUTHENTICATION: "true",
    DWELL_INITIAL_PASSWORD_FILE: path("password"),
    DWELL_JWKS_FILE: path("jwks.json"),
    DWELL_JWT_ISSUER: "issuer",
    DWELL_JWT_AUDIENCE: "dwell",
  };
  const node = spawn(process.env.DWELL_BINARY ?? "dwell", ["server"], { env, stdio: ["ignore", "ignore", "inherit"] });
  const admin = connect({ ...trusting, user: "admin", password: "admin-password", timeout: "1h" });
  // Closing the client ends its retries if the node fails to start.
  const exited = once(node, "exit").finally(() => admin.close());
  stopNode = async () => {
    node.kill("SIGKILL");
    await exited;
  };
  // AddUser is not retried, so an idempotent call waits for the node to elect itself.
  await admin.queue("jobs").declare();
  const permission = { write: "jobs", read: "jobs" };
  await admin.call(UsersService.addUser, AddUserRequest.create({ user: "worker", permission }));
});

after(async () => {
  await stopNode();
  rmSync(directory, { recursive: true });
});

function login(t: TestContext, options: ConnectOptions): Client {
  const client = connect({ ...trusting, ...options });
  t.after(() => client.close());
  return client;
}

/** Checks that unary calls and streams have the permissions of the user `worker`. */
async function assertWorker(client: Client): Promise<void> {
  const queue = client.queue("jobs");
  await queue.publish("a");
  const consumer = await queue.consume();
  const message = await consumer.next();
  assert.equal(message?.data, "a");
  await message.ack();
  await consumer.close();
  await assert.rejects(client.queue("other").declare(), { name: "PermissionDenied", message: /worker/ });
}

function issueToken(validForS: number): string {
  const claims = { iss: "issuer", aud: "dwell", sub: "worker", exp: Math.floor(Date.now() / 1000) + validForS };
  const content = [{ alg: "EdDSA" }, claims]
    .map((part) => Buffer.from(JSON.stringify(part)).toString("base64url"))
    .join(".");
  return `${content}.${sign(null, Buffer.from(content), issuer.privateKey).toString("base64url")}`;
}

test("a client certificate identifies the user", async (t) => {
  await assert.rejects(login(t, {}).queue("jobs").describe(), Unauthenticated);
  await assertWorker(login(t, { tlsCertificate: path("worker.crt"), tlsKey: path("worker.key") }));
});

test("an inline token identifies the user", async (t) => {
  const expired = login(t, { token: issueToken(-3600) });
  await assert.rejects(expired.queue("jobs").describe(), Unauthenticated);
  // A token that was read from a file often ends with a newline.
  await assertWorker(login(t, { token: `${issueToken(3600)}\n` }));
});

test("a recall whose retry was denied does not remove a publish after the permission returns", async (t) => {
  const admin = login(t, { user: "admin", password: "admin-password" });
  await admin.queue("orders").declare();
  const credentials = { user: "shop", password: "shop-password" };
  await admin.call(UsersService.addUser, AddUserRequest.create({ ...credentials, permission: { view: ".*" } }));
  const queue = login(t, credentials).queue("orders");

  const arrive = delayAttempt(t, "Recall");
  await assert.rejects(queue.recall("a"), OutcomeUnknown);
  // This user may not withdraw the recall either.
  await assert.rejects(queue.publish(null), PermissionDenied);

  const permission = { write: ".*", recall: ".*" };
  await admin.call(UsersService.setPermission, SetPermissionRequest.create({ user: "shop", permission }));
  await queue.publish(null, { id: "a", delay: "1h" });
  await arrive();
  assert.equal((await queue.recall("a")).outcome, "done");
});
