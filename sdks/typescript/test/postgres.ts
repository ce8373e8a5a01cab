// The test runner's global setup: one PostgreSQL server with an outbox, which the tests find in TEST_DATABASE_URL.

import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { chownSync, existsSync, globSync, mkdtempSync, realpathSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { delimiter, dirname, join } from "node:path";
import { createInterface } from "node:readline";

/** The user and group `nobody`, because PostgreSQL refuses to run as root. */
const NOBODY = 65534;

let stop = async () => {};

export async function globalSetup(): Promise<void> {
  const programs = findPrograms();
  const directory = mkdtempSync(join(tmpdir(), "dwell-postgres-"));
  const user = process.geteuid?.() === 0 ? { uid: NOBODY, gid: NOBODY } : undefined;
  if (user) chownSync(directory, user.uid, user.gid);
  const options = { ...user, cwd: directory, env: { PGDATA: "data" } };
  const settings = ["--no-sync", "--no-locale", "--encoding=UTF8", "--auth=trust", "--username=postgres"];
  execFileSync(join(programs, "initdb"), settings, options);

  // A socket in a private directory needs neither a free port nor a password. `-F` turns off fsync.
  const server = spawn(join(programs, "postgres"), ["-F", "-h", "", "-k", directory], options);
  const exited = once(server, "exit");
  stop = async () => {
    server.kill("SIGQUIT");
    await exited;
    rmSync(directory, { recursive: true });
  };

  try {
    await waitUntilReady(server.stderr);
    const url = `postgres://postgres@${encodeURIComponent(directory)}/postgres`;
    const env = { PATH: process.env.PATH, DWELL_OUTBOX_DATABASE_URL: url };
    // Test files run concurrently, so the example and the outbox's tests each have a schema.
    for (const schema of ["dwell", "options"]) {
      execFileSync(process.env.DWELL_BINARY || "dwell", ["outbox", "init", "--apply", `--schema=${schema}`], { env });
    }
    process.env.TEST_DATABASE_URL = url;
  } catch (error) {
    await stop();
    throw error;
  }
}

export function globalTeardown(): Promise<void> {
  return stop();
}

/** Returns the directory of PostgreSQL's programs, which are on `PATH` or where Debian installs them. */
function findPrograms(): string {
  const directories = [...(process.env.PATH ?? "").split(delimiter), ...globSync("/usr/lib/postgresql/*/bin")];
  const initdb = directories.map((directory) => join(directory, "initdb")).find(existsSync);
  if (!initdb) throw new Error("cannot find `initdb`; install it with `tools/setup postgres`");
  return dirname(realpathSync(initdb));
}

function waitUntilReady(output: NodeJS.ReadableStream): Promise<void> {
  const log: string[] = [];
  return new Promise((resolve, reject) => {
    const lines = createInterface(output);
    lines.on("line", (line) => {
      log.push(line);
      if (line.includes("ready to accept connections")) resolve();
    });
    lines.on("close", () => reject(new Error(`PostgreSQL did not start:\n${log.join("\n")}`)));
  });
}
