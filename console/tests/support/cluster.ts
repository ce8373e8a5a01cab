import assert from "node:assert/strict";
import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { connect } from "node:http2";
import { tmpdir } from "node:os";
import { join } from "node:path";

const BINARY = process.env.DWELL_BINARY ?? join(import.meta.dirname, "../../../target/debug/dwell");
const START_ATTEMPTS = 5;
/** The server would read the user's `DWELL_` variables as settings. */
const ENVIRONMENT = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("DWELL_")));

export interface ClusterOptions {
  nodes?: number;
  users?: boolean;
  demo?: boolean;
  /** Returns environment variables for the nodes, given the address that the first console will have. */
  settings?: (consoleUrl: string) => Record<string, string>;
}

/** A cluster that `dwell dev` runs in a temporary directory. */
export class Cluster {
  private readonly directory = mkdtempSync(join(tmpdir(), "dwell-console-"));
  private readonly supervisor: ChildProcess;
  private readonly exited: Promise<unknown>;
  private readonly workers: ChildProcess[] = [];
  private output = "";

  static async start(options: ClusterOptions): Promise<Cluster> {
    for (let attempt = 1; ; attempt++) {
      const cluster = new Cluster(options);
      if (await cluster.prints(options.demo ? "the demo is ready" : "leads the cluster")) return cluster;
      await cluster.stop();
      if (attempt === START_ATTEMPTS || !cluster.output.includes("in use")) throw new Error(cluster.output);
    }
  }

  private constructor({ nodes = 1, users, demo, settings }: ClusterOptions) {
    // Ports below the ephemeral range stay free while a node restarts. Other suites use those from 15,000.
    const port = randomInt(11_000, 14_900);
    const args = ["dev", `--nodes=${nodes}`, `--data-dir=${this.directory}`, `--port=${port}`];
    if (users) args.push("--users");
    if (demo) args.push("--demo");
    const variables = Object.entries(settings?.(`http://127.0.0.1:${port + 4}`) ?? {});
    args.push(...variables.map(([name, value]) => `--env=${name}=${value}`));
    this.supervisor = spawn(BINARY, args, { env: ENVIRONMENT });
    this.exited = once(this.supervisor, "close");
    for (const stream of [this.supervisor.stdout, this.supervisor.stderr]) {
      stream?.on("data", (chunk) => {
        this.output += chunk;
      });
    }
  }

  url(node = 1): string {
    return `http://127.0.0.1:${this.port(node, "api")}`;
  }

  port(node: number, listener: "api" | "amqp"): number {
    const manifest = JSON.parse(readFileSync(join(this.directory, "cluster.json"), "utf8"));
    return manifest.nodes[node - 1][listener];
  }

  get adminPassword(): string {
    return readFileSync(this.find(/with the password in (.+)/), "utf8").trim();
  }

  addUser(name: string, password: string, permissions: string[]) {
    this.run(["user", "add", name, ...permissions], password);
  }

  /** Returns what a node has logged. */
  log(node: number): string {
    return readFileSync(this.find(new RegExp(`^ *${node} .*/metrics +\\d+ +(.*\\S)`, "m")), "utf8");
  }

  /** Runs a CLI command as the administrator, and returns its output. */
  run(args: string[], input = ""): string {
    const access = {
      DWELL_SERVER: this.find(/DWELL_SERVER=(\S+)/),
      DWELL_USER: "admin",
      DWELL_PASSWORD: this.adminPassword,
    };
    return execFileSync(BINARY, args, {
      env: { ...ENVIRONMENT, ...access },
      input,
      encoding: "utf8",
      stdio: "pipe",
    });
  }

  /** Starts a consumer that takes two messages and never settles them. */
  startStuckWorker(queue: string) {
    const env = { ...ENVIRONMENT, DWELL_SERVER: this.find(/DWELL_SERVER=(\S+)/) };
    this.workers.push(spawn(BINARY, ["consume", queue, "--no-ack", "--credit=2"], { env, stdio: "ignore" }));
  }

  /** Reports as an outbox's relay does, which is possible only over gRPC. Each text must be shorter than 128 bytes. */
  async reportOutbox(namespace: string, name: string, problem: string) {
    const field = (number: number, text: string) => [(number << 3) | 2, Buffer.byteLength(text), ...Buffer.from(text)];
    const message = [...field(1, name), ...field(4, problem)];
    const session = connect(`http://${this.find(/DWELL_SERVER=([^\s,]+)/)}`);
    const call = session.request({
      ":method": "POST",
      ":path": "/dwell.v1.Outboxes/ReportOutbox",
      "content-type": "application/grpc",
      "dwell-namespace": namespace,
    });
    call.end(Buffer.from([0, 0, 0, message.length >> 8, message.length, ...message])).resume();
    // A call that fails has its status in the headers, and no trailers.
    const [headers] = await Promise.race([once(call, "trailers"), once(call, "close")]);
    session.close();
    assert.equal(headers?.["grpc-status"], "0");
  }

  /** Kills a node's original process, and suspends the supervisor so that it stays down until `restartNodes`. */
  kill(node: number) {
    this.supervisor.kill("SIGSTOP");
    process.kill(Number(this.find(new RegExp(`^ *${node} .*/metrics +(\\d+)`, "m"))), "SIGKILL");
  }

  restartNodes() {
    this.supervisor.kill("SIGCONT");
  }

  async stop() {
    for (const worker of this.workers) worker.kill("SIGKILL");
    this.supervisor.kill("SIGTERM");
    this.supervisor.kill("SIGCONT");
    await this.exited;
    rmSync(this.directory, { recursive: true });
  }

  /** Returns true once the supervisor has printed `text`, or false if it exits first. */
  private prints(text: string): Promise<boolean> {
    return new Promise((resolve, reject) => {
      this.supervisor.stdout?.on("data", () => this.output.includes(text) && resolve(true));
      this.exited.then(() => resolve(false), reject);
    });
  }

  private find(pattern: RegExp): string {
    const found = pattern.exec(this.output)?.[1];
    if (!found) throw new Error(`expected ${pattern} in the output of \`dwell dev\`:\n${this.output}`);
    return found;
  }
}
